package region

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/hashicorp/raft"
)

// Read is a linearizable read: it calls fn with a state that has every proof that any leader acknowledged before the
// call. It works only on the leader. If it returns an error, discard what fn has read. fn must not retain the state.
func (r *Region) Read(ctx context.Context, fn func(StateMachine) error) error {
	if err := r.Failed(); err != nil {
		return err
	}

	rf := r.raft.Load()
	if rf == nil || rf.State() != raft.Leader {
		return ErrNotLeader
	}

	// After a barrier in this term, everything that was committed before the call is applied.
	term := rf.CurrentTerm()
	if err := r.readBarrier.wait(ctx, r.closing); err != nil {
		return errors.Join(err, r.Failed())
	}
	if err := r.replica.withState(fn); err != nil {
		return err
	}
	if err := r.Failed(); err != nil {
		return err
	}

	// If the term is unchanged, this leader was not deposed during the call. Its role alone would not show that,
	// because it may have been reelected.
	if rf.State() != raft.Leader || rf.CurrentTerm() != term {
		return fmt.Errorf("%w any longer", ErrNotLeader)
	}
	return nil
}

// ReadStale calls fn with this node's state, which may be stale. It works on every node, even without a leader.
func (r *Region) ReadStale(fn func(StateMachine) error) error { return r.replica.withState(fn) }

// awaitBarrier commits a Raft barrier, and so waits until this node has applied everything that was committed before
// the call. The error matches ErrNotLeader if this node is not the leader, or is transferring leadership.
func (r *Region) awaitBarrier() error {
	if err := r.beginRequest(); err != nil {
		return err
	}
	defer r.inFlight.Done()

	switch err := r.raft.Load().Barrier(r.cfg.RPCTimeout).Error(); {
	case err == nil:
		r.blockedWrites.Store(nil) // no leadership transfer is blocking writes
		return nil
	case errors.Is(err, raft.ErrLeadershipTransferInProgress):
		r.onWriteBlocked()
		return fmt.Errorf("%w (%w)", ErrNotLeader, err)
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipLost):
		return fmt.Errorf("%w (%w)", ErrNotLeader, err)
	default:
		return fmt.Errorf("wait for a barrier: %w", err)
	}
}

// sharedBarrier lets concurrent reads share one Raft barrier. A read never uses a barrier that was sent before the read
// began, because another leader may have acknowledged proofs in between.
type sharedBarrier struct {
	send     func() error  // commits a barrier and waits for it
	sendLock chan struct{} // a mutex: one barrier is in flight at a time

	mu   sync.Mutex
	next *pendingBarrier // not sent yet; nil if no read is waiting for one
}

type pendingBarrier struct {
	done chan struct{}
	err  error // valid when done is closed
}

// wait joins the next barrier that has not been sent yet, creating it if necessary, and returns its result. Concurrent
// reads share a Raft barrier in this way. One that was already sent could miss writes that were acknowledged before the
// read began.
func (b *sharedBarrier) wait(ctx context.Context, closing <-chan struct{}) error {
	b.mu.Lock()
	if b.next == nil {
		b.next = &pendingBarrier{done: make(chan struct{})}
		go b.run(b.next)
	}
	next := b.next
	b.mu.Unlock()

	select {
	case <-next.done:
		return next.err
	case <-ctx.Done():
		return fmt.Errorf("wait for a barrier: %w", context.Cause(ctx))
	case <-closing:
		return ErrClosed
	}
}

// run sends a barrier once the previous one has completed, and then wakes the reads that joined it.
func (b *sharedBarrier) run(p *pendingBarrier) {
	b.sendLock <- struct{}{}
	defer func() { <-b.sendLock }()

	// Reads that begin from now on need a later barrier.
	b.mu.Lock()
	b.next = nil
	b.mu.Unlock()

	p.err = b.send()
	close(p.done)
}
