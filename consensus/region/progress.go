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
	mu         sync.Mutex
	catchingUp map[raft.ServerID]catchUp  // voters that have received a snapshot
	committed  map[raft.ServerID]uint64   // last committed Raft entry that each voter acknowledged
	responded  map[raft.ServerID]response // to the last request that each voter accepted
}

type response struct {
	at      time.Time
	term    uint64
	matched uint64 // last Raft entry that the voter has acknowledged in that term
}

type catchUp struct {
	index   uint64 // last Raft entry that the voter has
	updated time.Time
}

const catchUpIdleMax = time.Minute // without progress, until the log is no longer kept for a voter

func (r *voterProgress) installed(id raft.ServerID, index uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.catchingUp == nil {
		r.catchingUp = make(map[raft.ServerID]catchUp)
	}
	r.catchingUp[id] = catchUp{index, time.Now()}
}

func (r *voterProgress) acknowledged(id raft.ServerID, request *raft.AppendEntriesRequest) {
	r.mu.Lock()
	defer r.mu.Unlock()

	last := request.PrevLogEntry + uint64(len(request.Entries))
	latest := response{at: time.Now(), term: request.Term, matched: last}
	if earlier := r.responded[id]; earlier.term == request.Term {
		latest.matched = max(last, earlier.matched)
	}
	if r.responded == nil {
		r.responded = make(map[raft.ServerID]response)
	}
	r.responded[id] = latest

	if at, ok := r.catchingUp[id]; ok && last > at.index {
		r.catchingUp[id] = catchUp{index: last, updated: time.Now()}
		if last >= request.LeaderCommitIndex {
			delete(r.catchingUp, id) // the voter has caught up
		}
	}

	r.noteCommitIndex(id, request)
}

// sending is called before a request to a voter. It returns the last committed Raft entry that the voter has
// acknowledged. A voter may stop right after the acknowledgment that commits an entry, and then never accepts a request
// with that commit index.
func (r *voterProgress) sending(id raft.ServerID, request *raft.AppendEntriesRequest) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.noteCommitIndex(id, request)
	return r.committed[id]
}

// noteCommitIndex advances a voter's committed entry to the commit index of a request. The caller holds mu.
func (r *voterProgress) noteCommitIndex(id raft.ServerID, request *raft.AppendEntriesRequest) {
	// Another leader may have replaced entries that were not committed, so only the request's own term counts.
	latest := r.responded[id]
	if latest.term != request.Term {
		return
	}

	if known := min(latest.matched, request.LeaderCommitIndex); known > r.committed[id] {
		if r.committed == nil {
			r.committed = make(map[raft.ServerID]uint64)
		}
		r.committed[id] = known
	}
}

// committedBy returns the last committed Raft entry that a voter has acknowledged.
func (r *voterProgress) committedBy(id raft.ServerID) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.committed[id]
}

// lagging returns the lowest committed Raft entry that a voter has acknowledged, among those that have responded
// recently. It is 0 if there is none.
func (r *voterProgress) lagging() (first uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for id, index := range r.committed {
		if time.Since(r.responded[id].at) <= catchUpIdleMax && (first == 0 || index < first) {
			first = index
		}
	}
	return first
}

// needed returns the first Raft entry that a voter needs to catch up, or 0.
func (r *voterProgress) needed() (first uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for id, at := range r.catchingUp {
		if time.Since(at.updated) > catchUpIdleMax {
			delete(r.catchingUp, id)
			continue
		}
		if first == 0 || at.index < first {
			first = at.index
		}
	}

	return first
}

// needed returns the first Raft entry that must be kept for a voter that is receiving a snapshot or catching up after
// one, or 0.
func (r *Region) needed() uint64 {
	sending := r.snapshots.needed()
	catchingUp := r.progress.needed()
	switch {
	case sending == 0:
		return catchingUp
	case catchingUp == 0:
		return sending
	default:
		return min(sending, catchingUp)
	}
}

func (r *Region) logCutEarly(needed uint64) {
	r.cfg.Logger.Warn("a lagging voter needs another snapshot because this disk has no space to retain the Raft "+
		"entries since the last one; delete files or expand the disk",
		"log_from", needed, "free", r.diskSpace.free.Load())
}

// Acknowledged returns the last committed Raft entry that another voter acknowledged since this node started.
func (r *Region) Acknowledged(id raft.ServerID) uint64 { return r.progress.committedBy(id) }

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
