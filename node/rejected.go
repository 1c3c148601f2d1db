package node

import (
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/node/datadir"
)

// checkNotRejected refuses a data directory that an earlier run has found stale or damaged.
func (n *Node) checkNotRejected() error { return datadir.Rejection(n.dataDir.Dir) }

// recordFailure returns an error that stops the node, with advice. If the error shows that the data directory is stale
// or damaged, it first records that there. The voter that knew, or the record that was damaged, may be out of sight at
// the next start.
func (n *Node) recordFailure(err error) error {
	_, diverged := errors.AsType[*voters.Divergence](err)

	switch {
	case errors.Is(err, datadir.ErrRejected):
		return err
	case isTransient(err):
		return datadir.WithAdvice(n.dataDir.Dir, err)
	case diverged, errors.Is(err, voters.ErrAbandoned), region.IsStaleOrDamaged(err):
		return n.dataDir.Reject(err) // these say what to do
	case pebblestore.IsDamaged(err), errors.Is(err, fsm.ErrCorrupt), errors.Is(err, fsm.ErrDiverged):
		return n.dataDir.Reject(fmt.Errorf("%w. %s", err, n.damageAdvice()))
	default:
		return datadir.WithAdvice(n.dataDir.Dir, err)
	}
}

// isTransient reports whether the operating system has refused a call. That says nothing about the data on the disk,
// whatever a store has concluded from it.
func isTransient(err error) bool {
	refusals := []error{
		syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.EIO, syscall.EROFS,
		syscall.EACCES, syscall.EPERM,
	}
	return slices.ContainsFunc(refusals, func(refusal error) bool { return errors.Is(err, refusal) })
}

func (n *Node) damageAdvice() string {
	switch {
	case n.cfg.Alone:
		return "Keep a copy of the data directory, then recreate the region with `bizra down --purge` and `bizra up`"
	case n.dataDir.Votes():
		return "Keep the data directory, and replace this voter with `bizra invite voter --replace " + n.Name() +
			"`. If the region has no majority without it, run `bizra region recover`"
	default:
		return "Rejoin the region with an empty data directory"
	}
}
