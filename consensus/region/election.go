package region

import (
	"time"

	"github.com/hashicorp/raft"
)

// Raft notices the loss of a leader only after one to two heartbeat timeouts, and a region of three took up to 3 s to
// elect a new one. Here, each follower makes Raft check after 1¼ timeouts, one after the other, so that they do not
// split the votes.
const (
	leaderSilentQuarters   = 5 // after that many quarters of a heartbeat timeout, the first follower reacts
	earlyCandidateQuarters = 3 // the same for the first election, see [Region.firstLeaderCheck]
	electionStepShare      = 7 // the next one follows after this part of a heartbeat timeout
)

// firstLeaderCheck returns the delay of the first call of checkLeader. While a region is being bootstrapped, the voter
// with the lowest ID requests votes before Raft's own timeout, and usually becomes the first leader. That avoids split
// votes, and voters of other regions know whom to contact first ([p2p.PeerManager]).
func (r *Region) firstLeaderCheck() time.Duration {
	if r.earlyCandidate.Load() {
		return r.cfg.HeartbeatTimeout * earlyCandidateQuarters / 4
	}
	return 0
}

// checkLeader makes Raft start an election if the leader has been silent for too long, or if this node is the only
// voter or the early candidate. It returns the delay until the next check.
func (r *Region) checkLeader() time.Duration {
	rf := r.raft.Load()
	leader := r.LeaderID()
	stagger := time.Duration(r.electionOrder(leader)) * r.cfg.HeartbeatTimeout / electionStepShare
	limit := r.cfg.HeartbeatTimeout*leaderSilentQuarters/4 + stagger

	alone := isVoter(r.Configuration(), r.id) && len(r.otherVoters()) == 0
	early := r.earlyCandidate.Swap(false)
	lossNoticed := leader == "" && !alone && !early
	if rf.State() != raft.Follower || lossNoticed {
		return limit
	}
	if silent := time.Since(rf.LastContact()); silent < limit {
		return limit - silent
	}

	// A shorter timeout makes Raft check at once. ReloadConfig only fails if the timeout is at its minimum.
	times := rf.ReloadableConfig()
	times.HeartbeatTimeout -= time.Millisecond
	if err := rf.ReloadConfig(times); err == nil {
		times.HeartbeatTimeout = r.cfg.HeartbeatTimeout
		_ = rf.ReloadConfig(times) // it was valid before
	}
	return limit
}

// electionOrder returns how many other voters react to the loss of the leader before this one.
func (r *Region) electionOrder(leader raft.ServerID) (place int) {
	for _, id := range r.otherVoters() {
		if id != leader && id < r.id {
			place++
		}
	}
	return place
}
