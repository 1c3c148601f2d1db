package follow

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/protocol/merkle"
)

// A peer cannot prove that it has pruned, and state sync leaves a gap in what this node has replayed. So when a peer
// claims to have pruned, the follower first surveys the others, because one of them may still have the entries.

// surveyMax is how many peers a survey queries at most, nearest first.
const surveyMax = 16

// secondPeerWait is how long the follower waits for a second peer to confirm that entries are pruned. It is long enough
// for other peers to restart.
const secondPeerWait = 10 * time.Minute

// prunedError is the response of a peer whose entries begin after the replica's end.
type prunedError struct{ first int64 }

func (e *prunedError) Error() string {
	return fmt.Sprintf("the peer only serves entries from %d onward; earlier entries require a snapshot", e.first)
}

func (e *prunedError) Unwrap() error { return merkle.ErrPruned }

// pruneSurvey holds the peers that were tried since one claimed to have pruned. The value is the first entry that the
// peer claims to have, or 0 if it failed for another reason.
type pruneSurvey map[peer.ID]int64

// prunedPeers returns the peers that claim to have pruned the next entry of a replica that has size entries.
func (s pruneSurvey) prunedPeers(size int64) (peers []peer.ID) {
	for p, first := range s {
		if first > size {
			peers = append(peers, p)
		}
	}
	return peers
}

// candidates returns the peers that may be followed next, in order of preference. It omits peers that are avoided for
// invalid data, and the read replicas unless [Follower.mayChooseReplica]. After one peer has claimed to have pruned the
// next entry, it also omits those that were already asked for it.
func (f *Follower) candidates() []peer.ID {
	onlyVoters := !f.mayChooseReplica()
	return slices.DeleteFunc(f.cfg.checkpoints.sortPeers(f.peers()), func(p peer.ID) bool {
		_, asked := f.pruneSurvey[p]
		return asked || f.history.isAvoided(p) || (onlyVoters && !f.isTrustedVoter(p))
	})
}

// needsSync records that the stream from p ended with cause, and reports whether to import a snapshot now (state sync).
// A peer cannot prove that it has pruned the next entry, so such a claim first starts a survey, in which the other
// peers are tried once each. A replica that has entries also needs confirmation of the claim. Finishing the survey
// clears it, and sets f.snapshotPeers to the peers that claim to have pruned.
func (f *Follower) needsSync(p peer.ID, cause error) bool {
	f.pruneSurvey[p] = 0 // tried, but it did not claim to have pruned
	if prunedErr, ok := errors.AsType[*prunedError](cause); ok {
		f.pruneSurvey[p] = prunedErr.first
	}

	pruned := f.pruneSurvey.prunedPeers(f.pos.size)
	if len(pruned) == 0 {
		// No survey is under way. A follower that tries each peer only once (singlePass) still remembers the failed
		// ones, or a later survey would wait for them.
		if !f.cfg.singlePass {
			clear(f.pruneSurvey)
		}
		return false
	}

	// Another peer may still have the entries. Try it first, unless the replica wants a snapshot anyway.
	othersToAsk := len(f.pruneSurvey) < surveyMax && len(f.candidates()) > 0
	if othersToAsk && !f.prefersSnapshot() {
		return false
	}

	clear(f.pruneSurvey)
	f.snapshotPeers = pruned
	if f.cfg.Sync == nil {
		return false
	}

	nothingToLose := f.pos.size == 0
	return nothingToLose || f.isPruningCredible(pruned) || f.hasWaitedForSecondPeer(pruned[0])
}

// hasWaitedForSecondPeer reports whether claimant has been the only peer for secondPeerWait that claims to have pruned
// the replica's next entry. The follower then imports a snapshot without a second peer's confirmation, because there
// may be none: the region may have been recovered with a single voter while this node was offline. If the claim is
// false, little is lost, because the old store is set aside and not deleted.
//
// The first call at each size of the replica starts the timer and logs a warning.
func (f *Follower) hasWaitedForSecondPeer(claimant peer.ID) bool {
	if f.unconfirmedPruning.size != f.pos.size {
		f.unconfirmedPruning = progressMark{since: time.Now(), size: f.pos.size}
		f.cfg.Logger.Warn("state sync is waiting for a second peer to confirm that the entries are pruned",
			"peer", claimant, "size", f.pos.size, "at_most", secondPeerWait)
	}
	return time.Since(f.unconfirmedPruning.since) >= secondPeerWait
}

// isPruningCredible reports whether the peers that claim to have pruned are enough to believe it and use a later
// snapshot instead. Pruning cannot be proven, so that takes two peers, or the region's only voter.
func (f *Follower) isPruningCredible(peers []peer.ID) bool {
	onlyVoter := len(peers) == 1 && slices.Equal(peers, f.regionVoters())
	return len(peers) > 1 || onlyVoter
}

// regionVoters returns the voters of the region that is followed, without this node. For another region's ledger, these
// are all peers of the follower.
func (f *Follower) regionVoters() []peer.ID {
	if f.cfg.Foreign {
		return f.peers()
	}
	return f.otherPeers(f.cfg.Voters())
}

// prefersSnapshot reports whether the replica should start from a snapshot even if the peers have all entries. That
// applies to an empty replica that would replay old entries only to prune them, unless a snapshot has failed before.
func (f *Follower) prefersSnapshot() bool {
	return f.pos.size == 0 && f.cfg.Sync != nil && !f.cfg.Sync.KeepAll && !f.snapshotFailed
}

// abandonObsoleteSync removes the files of an unfinished snapshot import (state sync), after the replica has caught up
// by replaying entries. It keeps them if a recently queried peer has pruned entries that the replica still lacks.
func (f *Follower) abandonObsoleteSync() {
	if len(f.pruneSurvey.prunedPeers(f.pos.size)) > 0 {
		return
	}
	if err := f.cfg.Sync.Abandon(); err != nil {
		f.cfg.Logger.Debug("cannot remove the files of an unfinished state sync", "error", err)
	}
}
