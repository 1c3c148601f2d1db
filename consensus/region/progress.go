package region

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// voterProgress has the last entry that each other voter acknowledged. After a snapshot, the log keeps the entries
// that its receiver needs until it has caught up (hashicorp/raft #617). A voter that restarts with fewer entries than
// it acknowledged has lost its disk.
type voterProgress struct {
	mu            sync.Mutex
	catchingUp    map[raft.ServerID]catchUp       // voters that have received a snapshot
	committed     map[raft.ServerID]uint64        // last committed Raft entry that each voter acknowledged
	lastResponses map[raft.ServerID]voterResponse // to the last request that each voter accepted
}

type voterResponse struct {
	at         time.Time
	term       uint64
	matchIndex uint64 // last Raft entry that the voter has acknowledged in that term
}

type catchUp struct {
	index   uint64 // last Raft entry that the voter has
	updated time.Time
}

const catchUpIdleMax = time.Minute // without progress, until the log is no longer kept for a voter

func (p *voterProgress) recordSnapshotInstalled(id raft.ServerID, index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.catchingUp == nil {
		p.catchingUp = make(map[raft.ServerID]catchUp)
	}
	p.catchingUp[id] = catchUp{index, time.Now()}
}

func (p *voterProgress) recordAcknowledgment(id raft.ServerID, request *raft.AppendEntriesRequest) {
	p.mu.Lock()
	defer p.mu.Unlock()

	last := request.PrevLogEntry + uint64(len(request.Entries))
	latest := voterResponse{at: time.Now(), term: request.Term, matchIndex: last}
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

// acknowledgedIndexFor is called before a request to a voter. It returns the last committed Raft entry that the voter
// has acknowledged. A voter may stop right after the acknowledgment that commits an entry, and then never accepts a
// request with that commit index.
func (p *voterProgress) acknowledgedIndexFor(id raft.ServerID, request *raft.AppendEntriesRequest) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.advanceCommitted(id, request)
	return p.committed[id]
}

// advanceCommitted advances a voter's committed entry to the commit index of a request. The caller holds mu.
func (p *voterProgress) advanceCommitted(id raft.ServerID, request *raft.AppendEntriesRequest) {
	// Another leader may have replaced entries that were not committed, so only the request's own term counts.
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

// acknowledgedIndex returns the last committed Raft entry that a voter has acknowledged.
func (p *voterProgress) acknowledgedIndex(id raft.ServerID) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.committed[id]
}

// slowestLiveIndex returns the lowest committed Raft entry that a voter has acknowledged, among those that have
// responded recently. It is 0 if there is none.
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

// oldestCatchUpIndex returns the first Raft entry that a voter needs to catch up, or 0.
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

// oldestRetainedIndex returns the first Raft entry that must be kept for a voter that is receiving a snapshot or
// catching up after one, or 0.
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

func (r *Region) logEarlyCompaction(needed uint64) {
	r.cfg.Logger.Warn("a lagging voter needs another snapshot because this disk has no space to retain the Raft "+
		"entries since the last one; delete files or expand the disk",
		"log_from", needed, "free", r.diskSpace.free.Load())
}

// Acknowledged returns the last committed Raft entry that another voter acknowledged since this node started.
func (r *Region) Acknowledged(id raft.ServerID) uint64 { return r.progress.acknowledgedIndex(id) }

// checkAcknowledged stops this voter if its log lacks a Raft entry that it has acknowledged to a leader. Config.MayVote
// misses that if the leader was out of reach at the start, or if a running virtual machine was reverted.
func (r *Region) checkAcknowledged(leader raft.ServerID, acknowledged uint64) error {
	// A node that has not been promoted yet has no votes to forget, and may start again with an empty log.
	last := r.raft.Load().LastIndex()
	if acknowledged <= last || !isVoter(r.Configuration(), r.id) {
		return nil
	}

	err := OlderCopy(last, acknowledged, leader, r.cfg.PeerText(leader))
	r.fail(err)
	return err
}
