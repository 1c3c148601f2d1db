package follow

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/protocol/merkle"
)

// Nobody can prove that it has pruned, and state sync leaves a gap in what this node has executed. So when a peer says
// that it has pruned, the follower first asks the others, because one of them may still have the entries.

// surveyMax is how many peers are asked for pruned entries, nearest first.
const surveyMax = 16

// secondPeerWait is long enough for other peers to restart.
const secondPeerWait = 10 * time.Minute

// prunedError is the response of a peer whose entries begin after the replica's end.
type prunedError struct{ first int64 }

func (e *prunedError) Error() string {
	return fmt.Sprintf("the peer only serves entries from %d onward; earlier entries require a snapshot", e.first)
}

func (e *prunedError) Unwrap() error { return merkle.ErrPruned }

// pruneSurvey has the peers that were left since one said that it has pruned, each with its first entry or 0.
type pruneSurvey map[peer.ID]int64

// prunedPeers returns the peers that cannot continue a replica of this size, by their own word.
func (s pruneSurvey) prunedPeers(size int64) (peers []peer.ID) {
	for p, first := range s {
		if first > size {
			peers = append(peers, p)
		}
	}
	return peers
}

// candidates returns the peers that may be followed next, the best first. A survey asks each peer once.
func (f *Follower) candidates() []peer.ID {
	return slices.DeleteFunc(f.cfg.checkpoints.sortPeers(f.peers()), func(p peer.ID) bool {
		_, asked := f.survey[p]
		return asked || f.history.isAvoided(p)
	})
}

// needsSync records why a peer was left, and reports whether it is time for state sync.
func (f *Follower) needsSync(p peer.ID, cause error) bool {
	f.survey[p] = 0
	if prunedErr, ok := errors.AsType[*prunedError](cause); ok {
		f.survey[p] = prunedErr.first
	}

	pruned := f.survey.prunedPeers(f.pos.size)
	if len(pruned) == 0 {
		// A single pass never returns to a peer, so it must not wait for those that have failed already.
		if !f.cfg.singlePass {
			clear(f.survey)
		}
		return false
	}

	othersToAsk := len(f.survey) < surveyMax && len(f.candidates()) > 0
	if othersToAsk && !f.prefersSnapshot() {
		return false
	}

	clear(f.survey)
	f.snapshotPeers = pruned
	if f.cfg.Sync == nil {
		return false
	}

	nothingToLose := f.pos.size == 0
	return nothingToLose || f.isPruningCredible(pruned) || f.hasWaitedForSecondPeer(pruned[0])
}

// hasWaitedForSecondPeer reports whether one peer has said "pruned" for so long that no other may exist. That happens
// to a read replica whose region was recovered while it was away. If the peer lies, the old store is still set aside.
func (f *Follower) hasWaitedForSecondPeer(claimant peer.ID) bool {
	if f.unconfirmedPruning.size != f.pos.size {
		f.unconfirmedPruning = progressMark{since: time.Now(), size: f.pos.size}
		f.cfg.Logger.Warn("state sync is waiting for a second peer to confirm that the entries are pruned",
			"peer", claimant, "size", f.pos.size, "at_most", secondPeerWait)
	}
	return time.Since(f.unconfirmedPruning.since) >= secondPeerWait
}

// isPruningCredible reports whether the word of these peers is enough to give up data. That takes two peers, or a
// region's only voter.
func (f *Follower) isPruningCredible(peers []peer.ID) bool {
	onlyVoter := len(peers) == 1 && slices.Equal(peers, f.regionVoters())
	return len(peers) > 1 || onlyVoter
}

// regionVoters returns the voters of the region that is followed.
func (f *Follower) regionVoters() []peer.ID {
	if f.cfg.Foreign {
		return f.peers()
	}
	return f.otherPeers(f.cfg.Voters())
}

// prefersSnapshot reports whether the replica is new, and would execute old entries only to prune them.
func (f *Follower) prefersSnapshot() bool {
	return f.pos.size == 0 && f.cfg.Sync != nil && !f.cfg.Sync.KeepAll && !f.snapshotFailed
}

// abandonObsoleteSync removes an unfinished state sync once the replica has passed what peers have pruned.
func (f *Follower) abandonObsoleteSync() {
	if len(f.survey.prunedPeers(f.pos.size)) > 0 {
		return
	}
	if err := f.cfg.Sync.Abandon(); err != nil {
		f.cfg.Logger.Debug("cannot remove the files of an unfinished state sync", "error", err)
	}
}
