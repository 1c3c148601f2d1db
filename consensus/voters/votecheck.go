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

// ErrAbandoned stops a voter whose region was recovered without it. Its data directory is intact, so only the other
// voters can detect that.
var ErrAbandoned = errors.New("the region was recovered without this voter")

const (
	voteCheckTimeout       = 2 * time.Second        // for the responses of the other voters, before Raft starts
	voteCheckGrace         = 300 * time.Millisecond // for the rest of the voters once the leader has responded
	voteCheckRetry         = 100 * time.Millisecond // before a voter that did not respond is queried again
	removalWait            = 3 * time.Second        // for the voter history to show that a voter was removed
	leaderlessPollInterval = 5 * time.Second        // between status requests while there is no leader
)

// VoteCheck queries the other voters to find out whether this voter may still vote (docs/spec/safety.md, "Old
// disks"). All fields are required.
type VoteCheck struct {
	// Others returns the other voters that the ledger lists, without those known to be removed. Only their claims are
	// trusted.
	Others func() []peer.ID
	// Recoveries returns how often the region was recovered from one disk, according to this node's ledger.
	Recoveries func() (int64, error)
	GetStatus  func(ctx context.Context, p peer.ID, numbers ...int64) (*NodeStatus, error) // [StatusClient.Status]
	Name       func(peer.ID) string                                                        // of a voter, for errors
	Logger     *slog.Logger
}

// MayVote implements [region.Config.MayVote]. It queries the other voters before Raft starts, and returns an error if
// one of them shows that this voter must not vote again: its disk is an old copy, or the region was recovered without
// it. last is the index of this voter's last Raft entry.
//
// Otherwise, it returns the end of the longest log among the responses, so that this voter at first supports no
// candidate with a shorter log. It waits for them at most [voteCheckTimeout], because other voters may be down or
// starting as well.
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
			// The claimant may have been removed while this voter was down, for example because its key was stolen.
			if AwaitRemoval(ctx, func() bool { return !slices.Contains(c.Others(), resp.from) }) {
				c.Logger.Warn("ignoring a claim of a removed voter", "peer", resp.from, "claim", err)
				continue
			}
			return longest, err
		}

		// Once the leader has responded, wait only briefly for the remaining voters.
		if resp.Role == raft.Leader.String() {
			time.AfterFunc(voteCheckGrace, cancel)
		}
		if resp.LastEntry.Compare(longest) > 0 {
			longest = resp.LastEntry
		}
	}

	return longest, nil
}

// AwaitRemoval polls isRemoved for up to [removalWait], and reports whether it became true. A node that has just
// started calls it before it believes another voter's claim that it must stop ([region.ClaimError]). That gives the
// other voters time to send the signed history of voter changes, which may show that the claimant was removed.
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

// checkClaims returns an error if another voter's status says that this voter, whose Raft log ends at last, must not
// vote again: its disk is an old copy, or the region was recovered from another node's disk without it.
func (c *VoteCheck) checkClaims(from peer.ID, s *NodeStatus, last uint64) error {
	// Acknowledged is the last entry that this voter has acknowledged to the other. A disk that lacks it is an old
	// copy, and has forgotten its votes too.
	if s.Acknowledged > last {
		return region.NewOlderCopyError(last, s.Acknowledged, raft.ServerID(from.String()), c.Name(from))
	}
	return c.checkRecoveries(from, s)
}

// pollUntilLogOpen requests a voter's status until that voter has opened its Raft log, or ctx ends. It returns the last
// response, or nil.
func (c *VoteCheck) pollUntilLogOpen(ctx context.Context, p peer.ID) (latest *NodeStatus) {
	for {
		if s, err := c.GetStatus(ctx, p); err == nil {
			latest = s
		}

		isOpen := latest != nil && (latest.Role != "" || latest.LastEntry.Index > 0)
		if isOpen || periodic.Sleep(ctx, voteCheckRetry) != nil {
			return latest
		}
	}
}

// checkRecoveries returns [ErrAbandoned] if another voter knows of more disaster recoveries than this voter's ledger.
// The region then continues from another node's disk, without this one.
func (c *VoteCheck) checkRecoveries(from peer.ID, s *NodeStatus) error {
	// Ignore a read error: while a snapshot replaces the state, there is nothing to compare.
	if own, err := c.Recoveries(); err == nil && s.Recoveries > own {
		return &region.ClaimError{By: raft.ServerID(from.String()), Err: fmt.Errorf(
			"%w. Keep its disk, which may contain proofs that no other node has. To make it a voter again, start it "+
				"with an empty data directory and an invitation code from `bizra invite voter`",
			ErrAbandoned)}
	}
	return nil
}

// CheckStatus returns an error if a status shows that the region was recovered from another node's disk, without this
// voter. Such a voter must stop immediately, even if enough of the old voters are running to form a majority. Only a
// status from another voter counts, because only the region's voters are trusted.
func (c *VoteCheck) CheckStatus(from peer.ID, s *NodeStatus) error {
	// Read the voters before checkRecoveries reads the number of recoveries. A new voter's ledger has neither until a
	// snapshot brings both. In the other order, it could see no recoveries and then a voter that knows of one, and stop
	// by mistake.
	if !slices.Contains(c.Others(), from) {
		return nil
	}
	return c.checkRecoveries(from, s)
}

// PollWhileLeaderless requests the other voters' status whenever there is no leader, until ctx ends, because the region
// may have been recovered without this voter. [StatusClient.OnStatus] must pass the responses to
// [VoteCheck.CheckStatus].
func (c *VoteCheck) PollWhileLeaderless(ctx context.Context, leader func() raft.ServerID) {
	for periodic.Sleep(ctx, leaderlessPollInterval) == nil {
		if leader() != "" {
			continue
		}
		for _, p := range c.Others() {
			if _, err := c.GetStatus(ctx, p); err != nil {
				c.Logger.Debug("voter is not responding", "peer", p, "error", err)
			}
		}
	}
}
