package region

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// AddNonvoter adds a server that receives the log but does not vote, unless it is already in the configuration. It
// returns when the change is committed.
func (r *Region) AddNonvoter(ctx context.Context, id raft.ServerID) error {
	return r.changeConfiguration(ctx, "add a non-voter", func(rf *raft.Raft, timeout time.Duration) raft.IndexFuture {
		return rf.AddNonvoter(id, raft.ServerAddress(id), 0, timeout)
	})
}

// AddVoter promotes a non-voter that has caught up. It returns when the change is committed.
func (r *Region) AddVoter(ctx context.Context, id raft.ServerID) error {
	return r.changeConfiguration(ctx, "add a voter", func(rf *raft.Raft, timeout time.Duration) raft.IndexFuture {
		return rf.AddVoter(id, raft.ServerAddress(id), 0, timeout)
	})
}

// RemoveServer removes a server from the configuration.
func (r *Region) RemoveServer(ctx context.Context, id raft.ServerID) error {
	return r.changeConfiguration(ctx, "remove a server", func(rf *raft.Raft, timeout time.Duration) raft.IndexFuture {
		return rf.RemoveServer(id, 0, timeout)
	})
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
