package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
)

// ErrRemoved stops a voter that an operator has removed, or a read replica whose access was revoked.
var ErrRemoved = errors.New("this node was removed from its region")

const (
	removalCheckInterval = 10 * time.Second
	removalQueryTimeout  = 5 * time.Second // for one voter

	// removedVoterLinger is how long a removed voter still runs. The command that removed it may be waiting for its
	// status, and clients that know no other address learn the new voters from it.
	removedVoterLinger = time.Minute
)

// checkRemoval stops the node if its region has removed it, and returns the delay until the next check. It leaves no
// mark in the data directory, so the next start asks the voters again.
//
// A node of a removed region keeps running, because the other regions may need its vote to learn of that decision.
func (n *Node) checkRemoval() time.Duration {
	raft := n.voter.raft.Load()
	isSuspected := n.peers.manager.Refusal() != nil

	// A voter may never get evidence of its own: it may not have caught up yet, or have missed a rotation of the keys
	// that sign the voter history. But no leader contacts it after its removal.
	if raft != nil {
		isSuspected = raft.LeaderID() == ""
	}

	// Only the other voters know whether Raft still needs this one's vote.
	if !isSuspected || !n.isRemovalConfirmed() {
		return removalCheckInterval
	}

	if raft == nil {
		n.failures.failUnlessClosing(fmt.Errorf("%w: its access was revoked. Move %s elsewhere. To replace the "+
			"node, run `bizra invite read-replica`", ErrRemoved, n.dataDir.Dir))
	} else if periodic.Sleep(n.ctx, removedVoterLinger) == nil {
		n.failures.failUnlessClosing(fmt.Errorf("%w: most voters report that it is no longer one of them. If "+
			"`bizra status` on them confirms that, destroy its disk, because %s contains the region's keys",
			ErrRemoved, n.dataDir.Dir))
	}
	return periodic.Done
}

// isRemovalConfirmed reports whether a majority of the region's voters say that they have removed this node.
func (n *Node) isRemovalConfirmed() bool {
	retired := n.roster.Changes().Retired
	voters := slices.DeleteFunc(n.roster.OtherVoters(), func(id peer.ID) bool { return slices.Contains(retired, id) })
	request := p2p.AccessRequest{Known: p2p.KnownFrom(n.Document(), n.roster.Region)}

	confirmations := 0
	for _, voter := range voters {
		ctx, cancel := context.WithTimeout(n.ctx, removalQueryTimeout)
		response, err := p2p.RequestAccess(ctx, n.host, voter, request)
		cancel()

		if err == nil && response.Removed {
			confirmations++
		}
	}
	return confirmations > len(voters)/2
}

// hasRemoved reports whether this node can confirm that a peer's key is retired or revoked. Both are permanent.
func (n *Node) hasRemoved(id peer.ID) bool {
	hasEnded := n.access.IsRemoved(id) || errors.Is(n.roster.Ended(id), p2p.ErrAccessRevoked)

	// A removed voter keeps its role while it is in Raft's configuration, which only a ready node is sure to know.
	return hasEnded && n.access.Role(id) < p2p.ReadReplica && n.NotReady() == ""
}
