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
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/datadir"
)

// failureHandler stops the node after a fatal error. If the error shows that the data directory is stale or damaged, it
// also marks the directory as rejected, so that the node stays down. See "Old disks" in docs/design/safety.md.
type failureHandler struct {
	ctx     context.Context // ends when the node closes
	dataDir *datadir.DataDir
	alone   bool // see [Config.Alone]
	log     *slog.Logger
	voter   *voter
	roster  *voters.Roster

	recordMu sync.Mutex // held while fail calls recordFailure
	once     sync.Once
	failed   chan struct{}
	err      error // set before failed is closed
}

// checkNotRejected refuses a data directory that an earlier run has found stale or damaged. If that rests on the word
// of another voter, it leaves the decision to [failureHandler.reviewRejection].
func (f *failureHandler) checkNotRejected() error {
	err := datadir.Rejection(f.dataDir.Dir)
	rejection, ok := errors.AsType[*datadir.RejectionError](err)
	if ok && rejection.Claimant != "" && f.dataDir.Votes() {
		return nil
	}
	return err
}

// reviewRejection lifts a rejection if the voter history shows that its claimant was removed. A voter that was down
// during the removal can learn that only from the current voters, which may have been out of reach. It
// needs its own state to verify their history.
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

// isFalseClaimant reports whether the operators have removed a peer from the voters, and have kept this node.
func (f *failureHandler) isFalseClaimant(id string) bool {
	claimant, err := peer.Decode(id)
	if err != nil {
		return false
	}

	retired := f.roster.Changes().Retired
	return slices.Contains(retired, claimant) && !slices.Contains(retired, f.roster.Self)
}

// recordFailure returns an error that stops the node, with advice. If the error shows that the data directory is stale
// or damaged, it first records that there. The voter that knew, or the record that was damaged, may be out of sight at
// the next start.
func (f *failureHandler) recordFailure(err error) error {
	_, diverged := errors.AsType[*voters.Divergence](err)
	claim, isClaim := errors.AsType[*region.ClaimError](err)

	switch {
	case errors.Is(err, datadir.ErrRejected):
		return err
	case isTransient(err):
		return datadir.WithAdvice(f.dataDir.Dir, err)
	case isClaim && f.isFalseClaimant(string(claim.By)):
		return fmt.Errorf("removed voter %s has made a false claim: start this node again", claim.By)
	case diverged, errors.Is(err, region.ErrLeaderLacksEntries):
		// This disk may have the only copy of some proofs, so no later removal of a voter may lift the rejection.
		return f.dataDir.Reject(err, "") // like the next one, it says what to do
	case isClaim:
		return f.dataDir.Reject(err, string(claim.By))
	case region.IsDamaged(err), pebblestore.IsDamaged(err):
		return f.rejectDamaged(err)
	case errors.Is(err, fsm.ErrCorrupt), errors.Is(err, fsm.ErrDiverged):
		return f.rejectDamaged(err)
	default:
		return datadir.WithAdvice(f.dataDir.Dir, err)
	}
}

// isTransient reports whether the operating system has refused a call. That says nothing about the data on the disk,
// whatever a store has concluded from it.
func isTransient(err error) bool {
	transient := []error{
		syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.EIO, syscall.EROFS,
		syscall.EACCES, syscall.EPERM,
	}
	return slices.ContainsFunc(transient, func(errno error) bool { return errors.Is(err, errno) })
}

func (f *failureHandler) rejectDamaged(err error) error {
	return f.dataDir.Reject(fmt.Errorf("%w. %s", err, f.damageAdvice()), "")
}

func (f *failureHandler) damageAdvice() string {
	recoverHere := "run `bizra region recover --data-dir " + format.Shell(f.dataDir.Dir) + "`"

	switch {
	case f.alone:
		return "Keep a copy of the data directory, then recreate the region with `bizra down --purge` and `bizra up`"
	case !f.dataDir.Votes():
		return "Rejoin the region with an empty data directory"
	case len(f.roster.OtherVoters()) == 0:
		return "This is the region's only voter. Keep a copy of the data directory, then " + recoverHere +
			". If that fails, restore a backup"
	default:
		return "Keep the data directory, and replace this voter with `bizra invite voter --replace " +
			f.dataDir.Identity.Name + "`. If the region has no majority without it, " + recoverHere
	}
}

func (f *failureHandler) fail(err error) {
	// Only a later failure may show the cause, so each one is recorded.
	f.recordMu.Lock()
	err = f.recordFailure(err)
	f.recordMu.Unlock()

	// Raft must neither vote nor acknowledge until the program gets around to closing the node.
	if r := f.voter.raft.Load(); r != nil && errors.Is(err, datadir.ErrRejected) {
		r.Abort(err)
	}

	f.once.Do(func() {
		f.err = err
		f.log.Error("stopping the node after a fatal error", "error", err)
		close(f.failed)
	})
}

func (f *failureHandler) failUnlessClosing(err error) {
	if f.ctx.Err() == nil {
		f.fail(err)
	}
}
