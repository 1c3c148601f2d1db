// Package readreplica maintains a read replica's ledger and rebuilds it if it diverges from the region's.
//
// A read replica follows a voter or, if none has capacity, another read replica. A Byzantine read replica could
// fabricate entries from validly signed proofs that were never committed, so a [Replica] checks its ledger at each
// certificate, and package readindex checks it on each linearizable read. On divergence, the replica stops serving
// reads, discards its ledger and resyncs. However, if the region has lost certified entries that the replica holds, the
// replica retains its ledger, which may be the last copy.
//
// If its peers have pruned the entries it needs, the replica resumes from a snapshot; see [follow.StateSync].
package readreplica

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/readindex"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/merkle"
)

const (
	rebuildDelayMin     = time.Minute
	rebuildDelayMax     = time.Hour
	regionRetryInterval = time.Second // between attempts to reach the region
)

// State is a read replica's state machine. Only one goroutine at a time may change it, but any may read it.
type State interface {
	follow.Replica
	// Certify records a verified certificate of the region if the state has its checkpoint.
	Certify(signed []byte) error
	Close() error
}

// Config configures a [Replica]. All fields are required.
type Config struct {
	Open   func() (State, error) // opens the state, or creates an empty one
	Remove func() error          // sets the state aside after it was closed
	// Follow configures the follower. The [Replica] sets its Replica and Suspects, and also uses its OnAdvance and
	// Logger.
	Follow follow.Config
	// LatestCertificate returns the latest verified certificate of the region. Its size is 0 if there is none.
	LatestCertificate func() attest.NewCertificate
	// RegionPrefix is [readindex.Reader.RegionPrefix].
	RegionPrefix func(ctx context.Context, size int64) (readindex.Prefix, error)
}

// Replica follows a region's ledger. Call Open, Run and Close in that order. The other methods are safe for concurrent
// use at any time, and do nothing while no state is open. The zero value has no state.
type Replica struct {
	cfg               Config
	current           atomic.Pointer[followedState] // nil while no state is open
	backoff           rebuildBackoff                // owned by Run
	regionLostEntries atomic.Bool                   // see [Replica.HasLostEntries]
}

// Open opens the read replica's state machine with its ledger, or creates an empty one. Pass the same context to
// [Replica.Run].
func (r *Replica) Open(ctx context.Context, cfg Config) error {
	r.cfg = cfg
	return r.openState(ctx, nil, false)
}

// openState opens the state machine, creates the follower that streams the region's entries into it, and makes both
// current. The follower avoids suspects, the peers that may have forged an earlier ledger. isLastCopy protects the
// ledger from being discarded, because it may have entries that the region has lost.
func (r *Replica) openState(ctx context.Context, suspects []peer.ID, isLastCopy bool) error {
	state, err := r.cfg.Open()
	if err != nil {
		return err
	}

	followCtx, stopFollowing := context.WithCancelCause(ctx)
	next := &followedState{
		State:             state,
		latestCertificate: r.cfg.LatestCertificate,
		followCtx:         followCtx,
		stopFollowing:     stopFollowing,
		isLastCopy:        isLastCopy,
	}

	cfg := r.cfg.Follow
	cfg.Replica = next
	cfg.Suspects = suspects
	if next.follower, err = follow.New(cfg); err != nil {
		stopFollowing(nil)
		return errors.Join(err, state.Close())
	}

	r.current.Store(next)
	return nil
}

// Close closes the state if one is open.
func (r *Replica) Close() error {
	current := r.current.Swap(nil)
	if current == nil {
		return nil
	}
	current.stopFollowing(nil) // releases the context
	return current.close()
}

// Status returns the follower's status, and whether a state is open.
func (r *Replica) Status() (_ follow.FollowerStatus, open bool) {
	if current := r.current.Load(); current != nil {
		return current.follower.Status(), true
	}
	return follow.FollowerStatus{}, false
}

// HasLostEntries reports whether the replica holds certified entries that its region has lost. It becomes false again
// once the replica has caught up with the region.
func (r *Replica) HasLostEntries() bool {
	s, _ := r.Status()
	return r.regionLostEntries.Load() && !s.CaughtUp
}

// Age returns how stale the replica may be ([follow.FollowerStatus.Age]), or the largest duration while no state is
// open. Followers leave a stale peer. With a lower age, read replicas that start together could follow each other in a
// cycle that contains no voter.
func (r *Replica) Age() time.Duration {
	if s, open := r.Status(); open {
		return s.Age
	}
	return math.MaxInt64
}

// Expect tells the follower that the region has at least size entries, so that it leaves a peer that withholds them.
func (r *Replica) Expect(size int64) {
	if current := r.current.Load(); current != nil {
		current.follower.Expect(size)
	}
}

// RecordCertificate compares a verified certificate with the ledger. A mismatch starts a rebuild. It stores the
// certificate if the state has computed the same checkpoint.
func (r *Replica) RecordCertificate(cert attest.NewCertificate) error {
	if current := r.current.Load(); current != nil {
		return current.recordCertificate(cert)
	}
	return nil
}

// Rebuild tells the replica that its ledger differs from the region's, which makes Run discard it and resync. It does
// nothing if the ledger may be the last copy of entries that the region has lost. It does not block.
func (r *Replica) Rebuild(cause error) {
	if current := r.current.Load(); current != nil && !current.isLastCopy {
		current.stopFollowing(fmt.Errorf("%w: %w", follow.ErrForked, cause))
	}
}

// Run follows the region until ctx ends, and then returns nil. It replaces the state after state sync has built a new
// one from a snapshot, and whenever the ledger differs from the region's. Any other failure of the follower ends Run
// with that error.
func (r *Replica) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		current := r.current.Load()
		cause := current.runFollower()
		if ctx.Err() != nil {
			return nil //nolint:nilerr // this node is stopping
		}

		err := cause
		switch {
		case errors.Is(cause, follow.ErrSynced):
			err = r.swapState(ctx)
		case errors.Is(cause, follow.ErrForked):
			err = r.rebuildState(ctx, current, cause)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// swapState closes the state, replaces its store with the one that state sync has built from a snapshot, and opens
// that.
func (r *Replica) swapState(ctx context.Context) error {
	if err := r.Close(); err != nil {
		return err
	}
	if err := r.cfg.Follow.Sync.Swap(); err != nil {
		return err
	}

	r.regionLostEntries.Store(false)
	return r.openState(ctx, nil, false)
}

// rebuildState closes old, whose ledger differs from the region's because of cause, and opens the next state after a
// backoff. That starts with an empty ledger, or with the same ledger if it may be the last copy of entries that the
// region has lost. If ctx ends first, rebuildState opens nothing and returns nil.
func (r *Replica) rebuildState(ctx context.Context, old *followedState, cause error) error {
	// One of these peers may have forged the ledger, so the next follower must avoid them.
	suspects := old.follower.Suspects()
	if old.isLastCopy {
		// Wait before the state is closed, so that others can copy what the region has lost.
		r.backoff.wait(ctx)
	} else {
		r.cfg.Follow.Logger.Error("this node's ledger differs from its region's; "+
			"not serving reads until it has resynced", "suspects", suspects, "error", cause)
	}

	isLastCopy, err := r.discardState(ctx, old)
	if err != nil {
		return err
	}
	if !isLastCopy {
		// Wait only after the state is removed, so that no read sees the wrong ledger.
		r.backoff.wait(ctx)
	}
	if ctx.Err() != nil {
		return nil //nolint:nilerr // this node is stopping
	}

	r.backoff.recordRebuild()
	return r.openState(ctx, suspects, isLastCopy)
}

// discardState closes the state old, and moves it out of the way for a rebuild if the region still has all its
// certified entries. Otherwise, or if that cannot be determined, the state stays in place and isLastCopy is true. It
// blocks until the region responds or ctx ends.
func (r *Replica) discardState(ctx context.Context, old *followedState) (isLastCopy bool, err error) {
	var local readindex.Prefix
	err = fsm.WithView(old, func(v *fsm.View) error {
		size, err := v.CertifiedSize()
		if err == nil && size > 0 {
			local, err = readindex.PrefixOf(v, size)
		}
		return err
	})
	if err := errors.Join(err, r.Close()); err != nil {
		return false, err
	}

	// Tell the ledger's readers that it has no entries or checkpoints any more.
	r.cfg.Follow.OnAdvance(0, true)

	// Compare the certified prefix with the region's, and retry until the region responds. Without certified entries,
	// there is nothing to lose.
	for local.Size > 0 {
		remote, err := r.cfg.RegionPrefix(ctx, local.Size)
		if err == nil && remote.Root == local.Root {
			break
		}
		if errors.Is(err, merkle.ErrPruned) {
			return true, nil // the region has pruned the hashes to compare, and state sync will set the ledger aside
		}
		if err == nil {
			r.cfg.Follow.Logger.Error("the region has lost attested entries that this node still has; keeping the "+
				"ledger, which may be the last copy. Do not delete this node's data directory. If the region was "+
				"restored, stop the node and move its follow directory elsewhere. Otherwise, check whether voters "+
				"were started from old copies of their disks",
				"attested", local.Size, "region_has", remote.Total)
			r.regionLostEntries.Store(true)
			return true, nil
		}

		if err := periodic.Sleep(ctx, regionRetryInterval); err != nil {
			return true, nil //nolint:nilerr // the node is being closed
		}
	}

	r.regionLostEntries.Store(false)
	return false, r.cfg.Remove()
}

// rebuildBackoff spaces out rebuilds. The first one starts at once. The delay between further ones doubles from
// rebuildDelayMin to rebuildDelayMax.
type rebuildBackoff struct {
	rebuilds int       // consecutive
	until    time.Time // earliest start of the next rebuild
}

// wait blocks until the next rebuild may start, or ctx ends.
func (b *rebuildBackoff) wait(ctx context.Context) { _ = periodic.Sleep(ctx, time.Until(b.until)) }

// recordRebuild records that a rebuild starts now, and sets the delay before the next one.
func (b *rebuildBackoff) recordRebuild() {
	b.rebuilds++
	if time.Since(b.until) > rebuildDelayMax { // start over after a long time without rebuilds
		b.rebuilds = 1
	}
	b.until = time.Now().Add(periodic.Backoff(rebuildDelayMin, rebuildDelayMax, b.rebuilds))
}
