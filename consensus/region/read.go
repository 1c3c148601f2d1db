package region

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/hashicorp/raft"
)

// Read calls fn with the current state. It has every proof that any leader acknowledged before the call. Read only
// works on the leader. Discard what fn has read if Read returns an error. fn must not keep the state.
//
// After a barrier of this term, everything that was committed before is applied. If the term is still the same at the
// end, this leader was not deposed during the call.
func (r *Region) Read(ctx context.Context, fn func(StateMachine) error) error {
	if err := r.Failed(); err != nil {
		return err
	}

	rf := r.raft.Load()
	if rf == nil || rf.State() != raft.Leader {
		return ErrNotLeader
	}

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
	if rf.State() != raft.Leader || rf.CurrentTerm() != term {
		return fmt.Errorf("%w any longer", ErrNotLeader)
	}
	return nil
}

// ReadStale calls fn with this node's state, which may be behind. It works on every node, even without a leader.
func (r *Region) ReadStale(fn func(StateMachine) error) error { return r.replica.withState(fn) }

// awaitBarrier waits until everything that was committed before the call is applied here.
func (r *Region) awaitBarrier() error {
	if err := r.beginRequest(); err != nil {
		return err
	}
	defer r.inFlight.Done()

	switch err := r.raft.Load().Barrier(r.cfg.RPCTimeout).Error(); {
	case err == nil:
		r.blockedWrites.Store(nil)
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

// sharedBarrier lets concurrent reads share barriers. A read does not use a barrier that was sent before the read
// began, because another leader may have acknowledged proofs in between.
type sharedBarrier struct {
	send     func() error
	sendLock chan struct{} // a mutex: one barrier at a time

	mu   sync.Mutex
	next *pendingBarrier // nil if no read waits for one
}

type pendingBarrier struct {
	done chan struct{}
	err  error // valid when done is closed
}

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

func (b *sharedBarrier) run(p *pendingBarrier) {
	b.sendLock <- struct{}{}
	defer func() { <-b.sendLock }()
	b.mu.Lock()
	b.next = nil // later reads need another barrier
	b.mu.Unlock()

	p.err = b.send()
	close(p.done)
}
