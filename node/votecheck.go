package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/link"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
)

// These errors stop a voter whose home is intact. Only the other voters can detect them.
var (
	errOlderCopy = errors.New("this disk is an older copy of itself")
	errAbandoned = errors.New("the region was recovered without this voter")
)

const (
	voteCheckTimeout       = 2 * time.Second        // for the answers of the other voters, before Raft starts
	voteCheckGrace         = 300 * time.Millisecond // for the rest of the voters once the leader has answered
	voteCheckRetry         = 100 * time.Millisecond // before a voter that did not answer is asked again
	leaderlessPollInterval = 5 * time.Second        // between status requests while there is no leader
)

// mayVote implements region.Config.MayVote. It asks the other voters for the last entry that this voter acknowledged
// to them. If its disk has fewer entries, the disk is an old copy, which has forgotten votes too. The check ends
// after voteCheckTimeout, because other voters may be down or starting as well.
func (n *Node) mayVote(ctx context.Context, last uint64) error {
	ctx, cancel := context.WithTimeout(ctx, voteCheckTimeout)
	defer cancel()
	type answer struct {
		from peer.ID
		*link.NodeStatus
	}
	others := n.otherVoters()
	answers := make(chan answer, len(others))
	for _, p := range others {
		n.workers.Go(func() {
			for {
				if s, err := n.asker.Status(ctx, p); err == nil || ctx.Err() != nil {
					answers <- answer{p, s}
					return
				}
				_ = periodic.Sleep(ctx, voteCheckRetry)
			}
		})
	}
	for range others {
		a := <-answers
		if a.NodeStatus == nil {
			continue
		}
		switch {
		case a.Acknowledged > last:
			_, name := n.names().of(a.from.String())
			return fmt.Errorf("%w: it ends at entry %d of the Raft log, and this voter acknowledged entry %d to %s. It has forgotten votes and must not vote again: replace it with `bizra voter replace`",
				errOlderCopy, last, a.Acknowledged, name)
		case a.Role == raft.Leader.String():
			time.AfterFunc(voteCheckGrace, cancel)
		}
		if err := n.checkRecoveries(a.NodeStatus); err != nil {
			return err
		}
	}
	return nil
}

// otherVoters returns the other voters that the ledger lists. It is available before Raft starts.
func (n *Node) otherVoters() []peer.ID { return n.others(n.desiredVoterIDs()) }

// checkRecoveries returns an error if the region continued from another voter's disk without this voter.
func (n *Node) checkRecoveries(s *link.NodeStatus) error {
	if s.Recoveries > n.recoveries() {
		return fmt.Errorf("%w. Stop this node and keep its disk, which may have proofs that no other node has. To make it a voter again, create a new home for it and add it (`bizra federation invite`, `bizra voter add`, or `bizra voter replace`)",
			errAbandoned)
	}
	return nil
}

// recoveries returns how often the region continued from one disk, according to this node's ledger.
func (n *Node) recoveries() (times int64) {
	times, _ = fsm.Query(n.state, (*fsm.View).Recoveries) // 0 without a ledger
	return times
}

// onStatus is called for each status from another node of the region. A voter that a recovery left behind stops at
// once, even if enough of them are running to form a majority. Only a status from another voter counts, because
// the survivor is one.
func (n *Node) onStatus(from peer.ID, s *link.NodeStatus) {
	n.versions.known.Store(from, s.StateVersion)
	if n.region.Load() == nil {
		return // a member learns of a recovery from the ledger
	}
	if err := n.checkRecoveries(s); err != nil && slices.Contains(n.otherVoters(), from) {
		n.fail(err)
	}
}

// pollWhileLeaderless asks the other voters for their status. The region may have been recovered without this one.
func (n *Node) pollWhileLeaderless(r *region.Region) {
	for periodic.Sleep(n.ctx, leaderlessPollInterval) == nil {
		if r.LeaderID() != "" {
			continue
		}
		for _, p := range n.otherVoters() {
			if _, err := n.asker.Status(n.ctx, p); err != nil {
				n.log.Debug("a voter does not answer", "peer", p, "error", err)
			}
		}
	}
}
