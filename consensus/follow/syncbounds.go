package follow

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/merkle"
)

// ErrContradicted means that a certified snapshot does not extend a checkpoint that this node is bound to.
var ErrContradicted = errors.New("the region's snapshot conflicts with this node's data")

// errLockUnproven means that a snapshot cannot be compared with the lock on its region. Either this region was offline
// for longer than hashes are kept, or the other one hides that it has rewritten its ledger.
var errLockUnproven = errors.New("the peer's snapshot cannot be compared with this region's lock")

// syncBounds are the prefixes that a snapshot's ledger must extend. They enforce invariant 7 of docs/spec/safety.md.
type syncBounds struct {
	region   string
	lock     checkpoint.TreeHead // what this node's region is locked on; zero unless the replica is a mirror
	retained checkpoint.TreeHead // the certified or cosigned prefix of the current replica
}

// readSyncBounds returns the prefixes that the ledger of a snapshot must extend: the certified or cosigned prefix of
// the replica and, for another region's ledger, this region's lock.
func (f *Follower) readSyncBounds() (b syncBounds, err error) {
	b.region = f.cfg.Region
	if f.cfg.attestationLock != nil {
		if b.lock, err = f.cfg.attestationLock(); err != nil {
			return b, err
		}
	}

	b.retained, err = fsm.Query(f.cfg.Replica, f.cfg.retainedHead)
	return b, err
}

// latestCertifiedHead returns the size and root of the latest certificate in v, or the zero value if it has none. For a
// read replica, that is the prefix that a snapshot must not contradict ([Config.retainedHead]).
func latestCertifiedHead(v *fsm.View) (checkpoint.TreeHead, error) {
	unsigned, _, err := v.LatestCertificate()
	if err != nil || unsigned == nil {
		return checkpoint.TreeHead{}, err
	}
	return checkpoint.HeadOf(unsigned.Checkpoint()), nil
}

// firstHash returns the index of the first leaf hash that a snapshot import must fetch, so that it can be compared with
// the bounds, the tree heads that it must extend. That is wanted, or the last leaf of a bound if that comes earlier.
func (b syncBounds) firstHash(wanted int64) int64 {
	for _, head := range []checkpoint.TreeHead{b.lock, b.retained} {
		if head.Size > 0 {
			wanted = min(wanted, head.Size-1)
		}
	}
	return wanted
}

// reachesLock reports whether a ledger whose hashes begin at the index firstHash can be compared with the lock.
func (b syncBounds) reachesLock(firstHash int64) bool {
	return b.lock.Size == 0 || firstHash <= b.lock.Size
}

// lockUnprovenError returns [errLockUnproven] with advice for the operator. It means that a snapshot lacks the hashes
// to be compared with the lock.
func (b syncBounds) lockUnprovenError() error {
	return fmt.Errorf("%w, because no peer offers the hashes of entry %d; if this region was offline for months, "+
		"see `bizra region lock %s`", errLockUnproven, b.lock.Size, b.region)
}

// check compares a ledger that was imported from a snapshot with two prefixes: the lock and the certified or cosigned
// prefix of the current replica. It returns [ErrContradicted] if the ledger has a different root at either of them, and
// [errLockUnproven] if it lacks the hashes of the lock.
//
// A snapshot is usually shorter than the lock. That is safe to accept, because the lock moves only with a consistency
// proof, so the region cosigns nothing until the new ledger has reached it.
func (b syncBounds) check(imported *fsm.View) error {
	lockErr := imported.Contains(b.lock)
	if errors.Is(lockErr, merkle.ErrPruned) {
		return b.lockUnprovenError()
	}

	// Unlike the lock, the retained prefix need not be comparable: the old store is set aside and not deleted, and no
	// signature depends on it. Only a proven contradiction counts.
	retainedErr := imported.Contains(b.retained)
	for _, err := range []error{lockErr, retainedErr} {
		switch {
		case errors.Is(err, fsm.ErrOtherRoot):
			return fmt.Errorf("%w: %w, which was attested or voted for", ErrContradicted, err)
		case err != nil && !fsm.IsUnproven(err):
			return err
		}
	}
	return nil
}
