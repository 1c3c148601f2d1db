package region

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/internal/periodic"
)

const acknowledgmentPollInterval = 10 * time.Millisecond

// AddNonvoter adds a server that receives the log but does not vote, unless it is already in the configuration. It
// returns when the change is committed.
func (r *Region) AddNonvoter(ctx context.Context, id raft.ServerID) error {
	return r.changeConfiguration(ctx, "add a non-voter", func(rf *raft.Raft, timeout time.Duration) raft.IndexFuture {
		return rf.AddNonvoter(id, raft.ServerAddress(id), 0, timeout)
	})
}

// AddVoter promotes a non-voter. It returns when the change is committed, or [ErrNotCaughtUp] if that server is not
// replicating the log right now.
func (r *Region) AddVoter(ctx context.Context, id raft.ServerID) error {
	if err := r.checkMajorityReplicates(ctx, []raft.ServerID{id}); err != nil {
		return fmt.Errorf("add a voter: %w", err)
	}
	return r.changeConfiguration(ctx, "add a voter", func(rf *raft.Raft, timeout time.Duration) raft.IndexFuture {
		return rf.AddVoter(id, raft.ServerAddress(id), 0, timeout)
	})
}

// RemoveServer removes a server from the configuration. It returns [ErrNotCaughtUp] unless a majority of the remaining
// voters is replicating the log right now.
func (r *Region) RemoveServer(ctx context.Context, id raft.ServerID) error {
	remaining := slices.DeleteFunc(append(r.otherVoters(), r.id), func(voter raft.ServerID) bool { return voter == id })
	if err := r.checkMajorityReplicates(ctx, remaining); err != nil {
		return fmt.Errorf("remove a server: %w", err)
	}
	return r.changeConfiguration(ctx, "remove a server", func(rf *raft.Raft, timeout time.Duration) raft.IndexFuture {
		return rf.RemoveServer(id, 0, timeout)
	})
}

// checkMajorityReplicates commits a barrier, and returns [ErrNotCaughtUp] unless a majority of ids stores it before a
// leader's lease would expire.
//
// Raft uses a configuration before it is committed, so a leader steps down if its new quorum does not respond. What a
// server reports about itself can't rule that out: it may be installing a snapshot, have a stalled disk, or have
// restarted and still wait for Raft's backoff to end.
func (r *Region) checkMajorityReplicates(ctx context.Context, ids []raft.ServerID) error {
	before := r.Status()
	if err := r.readBarrier.wait(ctx, r.closing); err != nil {
		return err
	}

	hasBarrier := func(id raft.ServerID) bool {
		return id == r.id || r.progress.matchIndex(id, before.Term) > before.LastIndex
	}
	for deadline := time.Now().Add(r.cfg.LeaseTimeout); time.Now().Before(deadline); {
		if lagging := slices.DeleteFunc(slices.Clone(ids), hasBarrier); 2*len(lagging) < len(ids) {
			return nil
		}
		if err := periodic.Sleep(ctx, acknowledgmentPollInterval); err != nil {
			return err
		}
	}
	return fmt.Errorf("%w: it did not store a Raft entry within %v", ErrNotCaughtUp, r.cfg.LeaseTimeout)
}

// changeConfiguration calls submit to request a membership change, and waits until the change is committed. If ctx ends
// first, the change may still be committed. operation names the change in errors.
func (r *Region) changeConfiguration(
	ctx context.Context, operation string, submit func(*raft.Raft, time.Duration) raft.IndexFuture,
) error {
	if err := r.beginRequest(); err != nil {
		return fmt.Errorf("%s: %w", operation, err)
	}

	err := callWithContext(ctx, func() error {
		defer r.inFlight.Done()
		return submit(r.raft.Load(), r.cfg.RPCTimeout).Error()
	})
	if errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipLost) {
		err = fmt.Errorf("%w (%w)", ErrNotLeader, err)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", operation, err)
	}
	return nil
}

// LeadershipTransfer transfers leadership to a voter, or to the most up-to-date one if to is "". It takes at most
// Config.TransferTimeout. Only one transfer runs at a time.
func (r *Region) LeadershipTransfer(ctx context.Context, to raft.ServerID) error {
	if to != "" && !isVoter(r.Configuration(), to) {
		return fmt.Errorf("transfer leadership: %s is not one of the region's voters", to)
	}
	if err := r.beginRequest(); err != nil {
		return fmt.Errorf("transfer leadership: %w", err)
	}
	return r.transferLeadership(ctx, to)
}

// transferLeadership implements [Region.LeadershipTransfer]. The caller must have added the request to inFlight, which
// a shutdown waits for, as beginRequest does. transferLeadership calls inFlight.Done.
func (r *Region) transferLeadership(ctx context.Context, to raft.ServerID) error {
	rf := r.raft.Load()
	if rf.State() != raft.Leader {
		r.inFlight.Done()
		return fmt.Errorf("transfer leadership: %w", ErrNotLeader)
	}
	if !r.transferMu.TryLock() {
		r.inFlight.Done()
		return errors.New("transfer leadership: a transfer is already in progress")
	}

	ctx, cancel := context.WithTimeout(ctx, r.cfg.TransferTimeout)
	defer cancel()

	// Raft's transfer may outlast the timeout (hashicorp/raft#696), so the lock is released only when it really ends.
	err := callWithContext(ctx, func() error {
		defer r.inFlight.Done()
		defer r.transferMu.Unlock()

		var future raft.Future
		if to == "" {
			future = rf.LeadershipTransfer()
		} else {
			future = rf.LeadershipTransferToServer(to, raft.ServerAddress(to))
		}

		err := future.Error()

		// This transfer is over. Reset the record of how long writes have been blocked, or the next transfer would look
		// stuck.
		if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			r.blockedWrites.Store(nil)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("transfer leadership: %w", err)
	}
	return nil
}
