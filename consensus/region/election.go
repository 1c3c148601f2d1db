package region

import (
	"time"

	"github.com/hashicorp/raft"
)

// hashicorp/raft checks for a silent leader only every one to two heartbeat timeouts, so a region of three took up to
// 3 s to elect a new one. Each follower therefore makes Raft check after 1¼ timeouts. The followers are staggered, so
// that they do not split the vote.
const (
	leaderTimeoutQuarters  = 5 // quarters of a heartbeat timeout until the first follower reacts
	earlyCandidateQuarters = 3 // the same for the first election; see [Region.firstElectionCheckDelay]
	electionStaggerDivisor = 7 // each further follower waits for this fraction of a heartbeat timeout
)

// firstElectionCheckDelay returns the delay before the first call of maybeStartElection. When a region bootstraps, the
// voter with the lowest ID starts an election before Raft's own timeout, and usually becomes the first leader. That
// avoids split votes, and tells the voters of other regions whom to contact first ([p2p.PeerManager]).
func (r *Region) firstElectionCheckDelay() time.Duration {
	if r.isEarlyCandidate.Load() {
		return r.cfg.HeartbeatTimeout * earlyCandidateQuarters / 4
	}
	return 0
}

// maybeStartElection makes Raft start an election if the leader has been silent for too long, or if this node is the
// only voter or the early candidate, which starts a new region's first election. Raft alone would take up to two
// heartbeat timeouts. It returns the delay until the next check.
func (r *Region) maybeStartElection() time.Duration {
	rf := r.raft.Load()
	leader := r.LeaderID()

	// The followers react one after the other, so that they do not split the vote.
	stagger := time.Duration(r.electionRank(leader)) * r.cfg.HeartbeatTimeout / electionStaggerDivisor
	timeout := r.cfg.HeartbeatTimeout*leaderTimeoutQuarters/4 + stagger

	isOnlyVoter := isVoter(r.Configuration(), r.id) && len(r.otherVoters()) == 0
	isEarlyCandidate := r.isEarlyCandidate.Swap(false)

	// A follower without a leader is left to Raft's own timer, unless it has no reason to wait for another voter.
	lossNoticed := leader == "" && !isOnlyVoter && !isEarlyCandidate
	if rf.State() != raft.Follower || lossNoticed {
		return timeout
	}
	if sinceContact := time.Since(rf.LastContact()); sinceContact < timeout {
		return timeout - sinceContact
	}

	// Raft has no method to start an election, but it checks its heartbeat timeout immediately when that is lowered.
	// ReloadConfig fails only if the timeout is already at its minimum.
	config := rf.ReloadableConfig()
	config.HeartbeatTimeout -= time.Millisecond
	if err := rf.ReloadConfig(config); err == nil {
		config.HeartbeatTimeout = r.cfg.HeartbeatTimeout
		_ = rf.ReloadConfig(config) // it was valid before
	}
	return timeout
}

// electionRank returns how many other voters react to the loss of the leader before this one: those with a lower ID.
func (r *Region) electionRank(leader raft.ServerID) (rank int) {
	for _, id := range r.otherVoters() {
		if id != leader && id < r.id {
			rank++
		}
	}
	return rank
}
