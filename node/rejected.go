package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"syscall"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p/discover"
)

// failureHandler stops the node after a fatal error. If the error shows that the data directory is stale or damaged, it
// also marks the directory as rejected, so that the node stays down. See "Old disks" in docs/spec/safety.md.
type failureHandler struct {
	ctx     context.Context // ends when the node closes
	dataDir *datadir.DataDir
	alone   bool   // see [Config.Alone]
	archive string // the directory, or ""
	log     *slog.Logger
	voter   *voter
	roster  *voters.Roster

	recordMu sync.Mutex // held while fail calls recordFailure
	once     sync.Once
	failed   chan struct{}
	err      error // set before failed is closed
}

// checkNotRejected returns an error if an earlier run has marked the data directory as stale or damaged.
func (f *failureHandler) checkNotRejected() error {
	err := datadir.Rejection(f.dataDir.Dir)
	rejection, ok := errors.AsType[*datadir.RejectionError](err)

	// The rejection rests on another voter's claim, so leave the decision to [failureHandler.reviewRejection].
	if ok && rejection.Claimant != "" && f.dataDir.Votes() {
		return nil
	}
	return err
}

// reviewRejection lifts the rejection of the data directory if the voter history shows that the voter whose claim
// caused it was removed. Otherwise it returns the rejection, if there is one.
//
// A voter that was down during the removal can learn of it only from the current voters, and needs its own state to
// verify their history. This therefore runs when the state is open, as [region.Config.MayStart].
func (f *failureHandler) reviewRejection(ctx context.Context) error {
	err := datadir.Rejection(f.dataDir.Dir)
	rejection, isRejected := errors.AsType[*datadir.RejectionError](err)
	if !isRejected || !voters.AwaitRemoval(ctx, func() bool { return f.isFalseClaimant(rejection.Claimant) }) {
		return err
	}

	f.log.Warn("lifting the rejection of the data directory, because it came from a removed voter",
		"peer", rejection.Claimant)
	return datadir.ClearRejection(f.dataDir.Dir)
}

// isFalseClaimant reports whether the operators have removed the peer with the given ID from the voters, but have kept
// this node. That peer's claims about this node's disk then do not count.
func (f *failureHandler) isFalseClaimant(id string) bool {
	claimant, err := peer.Decode(id)
	if err != nil {
		return false
	}

	retired := f.roster.Changes().Retired
	return slices.Contains(retired, claimant) && !slices.Contains(retired, f.roster.Self)
}

// recordFailure returns a fatal error with advice for the operator. If the error shows that the data directory is stale
// or damaged, it first marks the directory as rejected, because the next start may not reach the voter or read the
// record that showed it.
func (f *failureHandler) recordFailure(err error) error {
	_, diverged := errors.AsType[*voters.Divergence](err)
	claim, isClaim := errors.AsType[*region.ClaimError](err)

	switch {
	case errors.Is(err, datadir.ErrRejected):
		return err // already recorded
	case isTransient(err):
		// This comes before the checks for damage, because a store may report a failed system call as damage.
		return datadir.WithAdvice(f.dataDir.Dir, err)
	case isClaim && f.isFalseClaimant(string(claim.By)):
		return fmt.Errorf("removed voter %s has made a false claim: start this node again", claim.By)
	case diverged, errors.Is(err, region.ErrLeaderLacksEntries):
		// This disk may have the only copy of some proofs, so no later removal of a voter may lift the rejection.
		return f.dataDir.Reject(err, "") // these errors, and claims, already contain advice
	case isClaim:
		return f.dataDir.Reject(err, string(claim.By))
	case region.IsDamaged(err), pebblestore.IsDamaged(err):
		return f.rejectDamaged(err)
	case errors.Is(err, fsm.ErrCorrupt), errors.Is(err, fsm.ErrDiverged):
		return f.rejectDamaged(err)
	case errors.Is(err, pebblestore.ErrFormat):
		// The directory has this binary's format version, so the store's own format file is probably damaged.
		return fmt.Errorf("%w: %w. If no other version wrote it, it is damaged. %s",
			datadir.ErrUnusable, err, f.damageAdvice())
	case errors.Is(err, documents.ErrUnrelated):
		return f.dataDir.UnrelatedDocumentError(err)
	case errors.Is(err, discover.ErrDamaged):
		return fmt.Errorf("%w: %w", datadir.ErrUnusable, err)
	default:
		return datadir.WithAdvice(f.dataDir.Dir, err)
	}
}

// isTransient reports whether err comes from a failed system call, such as on a full disk. That says nothing about the
// data on the disk, whatever a store has concluded from it.
func isTransient(err error) bool {
	transient := []error{
		syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.EIO, syscall.EROFS,
		syscall.EACCES, syscall.EPERM,
	}
	return slices.ContainsFunc(transient, func(errno error) bool { return errors.Is(err, errno) })
}

// rejectDamaged marks the data directory as damaged, and returns err with advice.
func (f *failureHandler) rejectDamaged(err error) error {
	return f.dataDir.Reject(fmt.Errorf("%w. %s", err, f.damageAdvice()), "")
}

// damageAdvice tells the operator how to replace a damaged data directory, depending on the node's role.
func (f *failureHandler) damageAdvice() string {
	// Only an archive tells the node where its backup is.
	recoverHere := "run `bizra region recover --data-dir " + format.Shell(f.dataDir.Dir)
	if f.archive != "" {
		recoverHere += " --backup " + format.Shell(f.archive) + "`"
	} else {
		recoverHere += "`, and add `--backup DIR` if you have a backup"
	}

	switch {
	case f.alone:
		return "To repair the ledger, " + recoverHere + ". That keeps the damaged files"
	case !f.dataDir.Votes():
		return "Move the data directory elsewhere, and rejoin the region with an empty one"
	case len(f.roster.OtherVoters()) == 0:
		return "This is the region's only voter. To repair it while it is stopped, " + recoverHere +
			". That keeps the damaged files. Without a login, also add `--operator-key FILE`"
	default:
		return "Keep the data directory, and replace this voter with `bizra invite voter --replace " +
			f.dataDir.Identity.Name + "`. If the region has no majority without it, " + recoverHere
	}
}

// fail reports a fatal error. The first call closes [Node.Failed], upon which the program closes the node. It is safe
// for concurrent use.
func (f *failureHandler) fail(err error) {
	// Record every failure, not just the first, because only a later one may reveal the damage.
	f.recordMu.Lock()
	err = f.recordFailure(err)
	f.recordMu.Unlock()

	// The program may take a while to close the node. With a rejected disk, Raft must not vote or acknowledge entries
	// in the meantime.
	if r := f.voter.raft.Load(); r != nil && errors.Is(err, datadir.ErrRejected) {
		r.Abort(err)
	}

	f.once.Do(func() {
		f.err = err
		f.log.Error("stopping the node after a fatal error", "error", err)
		close(f.failed)
	})
}

// failUnlessClosing is [failureHandler.fail], but ignores errors once the node has begun to close.
func (f *failureHandler) failUnlessClosing(err error) {
	if f.ctx.Err() == nil {
		f.fail(err)
	}
}
