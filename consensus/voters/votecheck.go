package voters

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/internal/periodic"
)

// ErrAbandoned stops a voter whose data directory is intact. Only the other voters can detect it.
var ErrAbandoned = errors.New("the region was recovered without this voter")

const (
	voteCheckTimeout       = 2 * time.Second        // for the responses of the other voters, before Raft starts
	voteCheckGrace         = 300 * time.Millisecond // for the rest of the voters once the leader has responded
	voteCheckRetry         = 100 * time.Millisecond // before a voter that did not respond is asked again
	removalWait            = 3 * time.Second        // for the voter history to show that a voter was removed
	leaderlessPollInterval = 5 * time.Second        // between status requests while there is no leader
)

// VoteCheck asks the other voters whether this voter may still vote. All fields are required.
type VoteCheck struct {
	// Others returns the other voters that the ledger lists, without those known to be removed. Only their word counts.
	Others func() []peer.ID
	// Recoveries returns how often the region continued from one disk, according to this node's ledger.
	Recoveries func() (int64, error)
	Ask        func(ctx context.Context, p peer.ID, seals ...int64) (*NodeStatus, error) // [StatusClient.Status]
	Name       func(peer.ID) string                                                      // of a voter, for errors
	Logger     *slog.Logger
}

// MayVote implements region.Config.MayVote. It asks the other voters for the last Raft entry that this voter
// acknowledged to them. If its disk has fewer entries, the disk is an old copy, which has forgotten votes too. The
// check ends after voteCheckTimeout, because other voters may be down or starting as well.
func (c *VoteCheck) MayVote(ctx context.Context, last uint64) (longest region.LogPosition, err error) {
	var wg sync.WaitGroup
	defer wg.Wait()

	pollCtx, cancel := context.WithTimeout(ctx, voteCheckTimeout)
	defer cancel()

	type response struct {
		from peer.ID
		*NodeStatus
	}
	others := c.Others()
	responses := make(chan response, len(others))
	for _, p := range others {
		wg.Go(func() { responses <- response{p, c.pollUntilLogOpen(pollCtx, p)} })
	}

	for range others {
		resp := <-responses
		if resp.NodeStatus == nil {
			continue
		}

		if err := c.checkClaims(resp.from, resp.NodeStatus, last); err != nil {
			// The voter may have been removed while this one was down, for example because its key was stolen.
			if AwaitRemoval(ctx, func() bool { return !slices.Contains(c.Others(), resp.from) }) {
				c.Logger.Warn("ignoring a claim of a removed voter", "peer", resp.from, "claim", err)
				continue
			}
			return longest, err
		}

		if resp.Role == raft.Leader.String() {
			time.AfterFunc(voteCheckGrace, cancel)
		}
		if resp.LastEntry.Compare(longest) > 0 {
			longest = resp.LastEntry
		}
	}

	return longest, nil
}

// AwaitRemoval gives the other voters time to send their voter history, and reports whether isRemoved has become true.
// A node that has just started needs that before it believes a [region.ClaimError].
func AwaitRemoval(ctx context.Context, isRemoved func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, removalWait)
	defer cancel()

	for !isRemoved() {
		if periodic.Sleep(ctx, voteCheckRetry) != nil {
			return false
		}
	}
	return true
}

// checkClaims returns an error if a status says that this voter, whose log ends at last, must not vote again.
func (c *VoteCheck) checkClaims(from peer.ID, s *NodeStatus, last uint64) error {
	if s.Acknowledged > last {
		return region.OlderCopy(last, s.Acknowledged, raft.ServerID(from.String()), c.Name(from))
	}
	return c.checkRecoveries(from, s)
}

// pollUntilLogOpen asks a voter until it has opened its log, or the context ends. It returns the last response, or nil.
func (c *VoteCheck) pollUntilLogOpen(ctx context.Context, p peer.ID) (latest *NodeStatus) {
	for {
		if s, err := c.Ask(ctx, p); err == nil {
			latest = s
		}

		isOpen := latest != nil && (latest.Role != "" || latest.LastEntry.Index > 0)
		if isOpen || periodic.Sleep(ctx, voteCheckRetry) != nil {
			return latest
		}
	}
}

// checkRecoveries returns an error if the region continued from another voter's disk without this voter.
func (c *VoteCheck) checkRecoveries(from peer.ID, s *NodeStatus) error {
	// While the state is being replaced, there is nothing to compare.
	if own, err := c.Recoveries(); err == nil && s.Recoveries > own {
		return &region.ClaimError{By: raft.ServerID(from.String()), Err: fmt.Errorf(
			"%w. Keep its disk, which may contain proofs that no other node has. To make it a voter again, start it "+
				"with an empty data directory and an invitation code from `bizra invite voter`",
			ErrAbandoned)}
	}
	return nil
}

// CheckStatus returns an error if a status shows that a recovery has left this voter behind. Such a voter must stop at
// once, even if enough of them are running to form a majority. Only a status from another voter counts, because the
// survivor is one.
func (c *VoteCheck) CheckStatus(from peer.ID, s *NodeStatus) error {
	// The voters are read first. A new voter's ledger has neither them nor the recovery until a snapshot brings both.
	if !slices.Contains(c.Others(), from) {
		return nil
	}
	return c.checkRecoveries(from, s)
}

// PollWhileLeaderless asks the other voters for their status whenever there is no leader, until ctx ends. The region
// may have been recovered without this voter. [StatusClient.OnStatus] must pass the responses to
// [VoteCheck.CheckStatus].
func (c *VoteCheck) PollWhileLeaderless(ctx context.Context, leader func() raft.ServerID) {
	for periodic.Sleep(ctx, leaderlessPollInterval) == nil {
		if leader() != "" {
			continue
		}
		for _, p := range c.Others() {
			if _, err := c.Ask(ctx, p); err != nil {
				c.Logger.Debug("voter is not responding", "peer", p, "error", err)
			}
		}
	}
}
