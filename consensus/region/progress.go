package region

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// voterProgress tracks what the other voters have acknowledged to this node as their leader. It serves two purposes:
// the log retains the entries that the receiver of a snapshot needs to catch up (hashicorp/raft#617), and a voter that
// restarts with fewer entries than it acknowledged learns that its disk was rolled back.
type voterProgress struct {
	mu            sync.Mutex
	catchingUp    map[raft.ServerID]catchUp       // voters that have installed a snapshot and still lag
	committed     map[raft.ServerID]uint64        // last committed index that each voter has acknowledged
	lastResponses map[raft.ServerID]voterResponse // latest successful response of each voter
}

type voterResponse struct {
	at         time.Time
	term       uint64
	matchIndex uint64 // last index that the voter has acknowledged in that term
}

// catchUp is the progress of a voter after it has installed a snapshot.
type catchUp struct {
	index   uint64 // last index that the voter has
	updated time.Time
}

const catchUpIdleMax = time.Minute // without progress, until the log is no longer retained for a voter

// recordSnapshotInstalled records that a voter has installed a snapshot up to index, and needs the log from there on.
func (p *voterProgress) recordSnapshotInstalled(id raft.ServerID, index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.catchingUp == nil {
		p.catchingUp = make(map[raft.ServerID]catchUp)
	}
	p.catchingUp[id] = catchUp{index, time.Now()}
}

// recordAcknowledgment updates a voter's progress after it has accepted an AppendEntries request.
func (p *voterProgress) recordAcknowledgment(id raft.ServerID, request *raft.AppendEntriesRequest) {
	p.mu.Lock()
	defer p.mu.Unlock()

	last := request.PrevLogEntry + uint64(len(request.Entries))
	latest := voterResponse{at: time.Now(), term: request.Term, matchIndex: last}

	// A heartbeat has no position in the log, and must not lower the match index.
	if earlier := p.lastResponses[id]; earlier.term == request.Term {
		latest.matchIndex = max(last, earlier.matchIndex)
	}
	if p.lastResponses == nil {
		p.lastResponses = make(map[raft.ServerID]voterResponse)
	}
	p.lastResponses[id] = latest

	if state, ok := p.catchingUp[id]; ok && last > state.index {
		p.catchingUp[id] = catchUp{index: last, updated: time.Now()}
		if last >= request.LeaderCommitIndex {
			delete(p.catchingUp, id) // the voter has caught up
		}
	}

	p.advanceCommitted(id, request)
}

// acknowledgedIndexFor returns the last committed index that a voter has acknowledged, to be sent with a request to it.
// A voter whose log ends earlier then knows that its disk was rolled back.
func (p *voterProgress) acknowledgedIndexFor(id raft.ServerID, request *raft.AppendEntriesRequest) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()

	// Use the request's commit index without waiting for a response. A voter may stop right after the acknowledgment
	// that commits an entry, and then never accepts a request with that commit index.
	p.advanceCommitted(id, request)
	return p.committed[id]
}

// advanceCommitted raises the last committed index that a voter is known to have stored to the commit index of a
// request, as far as the voter has acknowledged entries. The caller must hold mu.
func (p *voterProgress) advanceCommitted(id raft.ServerID, request *raft.AppendEntriesRequest) {
	// Another leader may have replaced uncommitted entries, so only acknowledgments from the request's own term count.
	latest := p.lastResponses[id]
	if latest.term != request.Term {
		return
	}

	if known := min(latest.matchIndex, request.LeaderCommitIndex); known > p.committed[id] {
		if p.committed == nil {
			p.committed = make(map[raft.ServerID]uint64)
		}
		p.committed[id] = known
	}
}

// acknowledgedIndex returns the last committed index that a voter has acknowledged, or 0.
func (p *voterProgress) acknowledgedIndex(id raft.ServerID) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.committed[id]
}

// matchIndex returns the last index that a server has acknowledged in a term, committed or not, or 0.
func (p *voterProgress) matchIndex(id raft.ServerID, term uint64) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()

	if latest := p.lastResponses[id]; latest.term == term {
		return latest.matchIndex
	}
	return 0
}

// slowestLiveIndex returns the lowest acknowledged index among the voters that have responded within catchUpIdleMax, or
// 0 if there are none. Log compaction tries to keep the entries from there on.
func (p *voterProgress) slowestLiveIndex() (lowest uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for id, index := range p.committed {
		if time.Since(p.lastResponses[id].at) <= catchUpIdleMax && (lowest == 0 || index < lowest) {
			lowest = index
		}
	}
	return lowest
}

// oldestCatchUpIndex returns the lowest index among the voters that are catching up after a snapshot, or 0 if there are
// none. It forgets those that have made no progress for catchUpIdleMax.
func (p *voterProgress) oldestCatchUpIndex() (oldest uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for id, state := range p.catchingUp {
		if time.Since(state.updated) > catchUpIdleMax {
			delete(p.catchingUp, id)
			continue
		}
		if oldest == 0 || state.index < oldest {
			oldest = state.index
		}
	}

	return oldest
}

// oldestRetainedIndex returns the first Raft index that the log must retain for voters that are receiving a snapshot or
// catching up after one, or 0 if there are none.
func (r *Region) oldestRetainedIndex() uint64 {
	sending := r.snapshots.oldestOutgoingIndex()
	catchingUp := r.progress.oldestCatchUpIndex()
	switch {
	case sending == 0:
		return catchingUp
	case catchingUp == 0:
		return sending
	default:
		return min(sending, catchingUp)
	}
}

// logEarlyCompaction warns that the log was compacted beyond the index that a lagging voter needs, for lack of space.
func (r *Region) logEarlyCompaction(needed uint64) {
	r.cfg.Logger.Warn("a lagging voter needs another snapshot because this disk has no space to retain the Raft "+
		"entries since the last one; delete files or expand the disk",
		"log_from", needed, "free", r.diskSpace.free.Load())
}

// Acknowledged returns the last committed Raft index that another voter has acknowledged to this node since it started.
func (r *Region) Acknowledged(id raft.ServerID) uint64 { return r.progress.acknowledgedIndex(id) }

// checkAcknowledged stops this voter, and returns an error, if its log ends before an index that it has acknowledged to
// a leader. Its disk was then rolled back. The check at startup (Config.MayVote) misses that if the leader was
// unreachable then, or if a running virtual machine was reverted. See "Old disks" in docs/spec/safety.md.
func (r *Region) checkAcknowledged(leader raft.ServerID, acknowledged uint64) error {
	// A node that has not been promoted yet has no votes to forget, and may restart with an empty log.
	last := r.raft.Load().LastIndex()
	if acknowledged <= last || !isVoter(r.Configuration(), r.id) {
		return nil
	}

	err := NewOlderCopyError(last, acknowledged, leader, r.cfg.DescribePeer(leader))
	r.fail(err)
	return err
}
