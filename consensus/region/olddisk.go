package region

import (
	"cmp"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// Raft assumes that no voter forgets. One that runs from an older copy of its disk can form a majority with a voter
// that lags, and that majority lacks committed entries. [Region.checkAcknowledged] finds such a voter only while its
// last leader runs. The two rules in this file protect the entries on the third voter's disk in the other cases.

// LogPosition is an entry of a Raft log. The zero value is the end of an empty log.
type LogPosition struct {
	_           struct{} `cbor:",toarray"`
	Term, Index uint64
}

// Compare orders the ends of two logs as an election does (Raft paper, section 5.4.1).
func (p LogPosition) Compare(other LogPosition) int {
	return cmp.Or(cmp.Compare(p.Term, other.Term), cmp.Compare(p.Index, other.Index))
}

// headStartTimeouts is the head start of the longest log, in election timeouts. It ends, because the voter with that
// log may fail before it is elected.
const headStartTimeouts = 10

// headStart is the longest log among the voters that were running when this one started.
type headStart struct {
	longest LogPosition
	until   time.Time
}

// supportsCandidate reports whether this voter supports a candidate, which may be itself, whose log has this end.
// Between its start and its first leader, it supports none that is behind the longest log.
func (r *Region) supportsCandidate(last LogPosition) bool {
	start := r.headStart.Load()
	return start == nil || last.Compare(start.longest) >= 0 || time.Now().After(start.until)
}

// maskUnsupportedCandidate makes a request for votes show an empty log unless its candidate may lead. Raft then refuses
// the vote.
func (t *transport) maskUnsupportedCandidate(lastTerm, lastIndex *uint64) {
	if t.cfg.MayLead != nil && !t.cfg.MayLead(LogPosition{Term: *lastTerm, Index: *lastIndex}) {
		*lastTerm = 0
		*lastIndex = 0
	}
}

// checkLeaderLog stops this voter if a leader would overwrite entries that it has applied. has is an entry of that
// leader's log, and term is the leader's term.
func (r *Region) checkLeaderLog(leader raft.ServerID, term uint64, leaderEntries ...LogPosition) error {
	applied := r.replica.appliedPosition.Load()

	// A deposed leader may have entries that were never committed. Raft ignores it.
	if applied == nil || term < r.raft.Load().CurrentTerm() {
		return nil
	}

	// Terms only grow along a log. So a log with a later term at or before the applied entry does not have that entry.
	for _, entry := range leaderEntries {
		if entry.Index <= applied.Index && entry.Term > applied.Term {
			reason := fmt.Errorf("%w: %s is missing entry %d of the Raft log. The voters that elected it are running "+
				"from older copies of their disks, so some acknowledged proofs may exist only on this disk. Stop "+
				"the other voters and run `bizra region recover` on this data directory",
				ErrLeaderLacksEntries, r.cfg.PeerText(leader), applied.Index)
			err := &ClaimError{By: leader, Err: reason}
			r.fail(err)
			return err
		}
	}

	r.headStart.Store(nil)
	return nil
}

// positionsOf returns the entries of the leader's log that a request shows.
func positionsOf(request *raft.AppendEntriesRequest) []LogPosition {
	positions := make([]LogPosition, 0, 1+len(request.Entries))
	positions = append(positions, LogPosition{Term: request.PrevLogTerm, Index: request.PrevLogEntry})
	for _, entry := range request.Entries {
		positions = append(positions, LogPosition{Term: entry.Term, Index: entry.Index})
	}
	return positions
}

// lastLogPosition returns the end of the log, which may be that of the latest snapshot.
func (r *Region) lastLogPosition() (LogPosition, error) {
	var last LogPosition
	if p := r.snapshots.latest(); p != nil {
		last = LogPosition{Term: p.Term, Index: p.Index}
	}

	index, err := r.logs.LastIndex()
	if err != nil || index <= last.Index {
		return last, err
	}

	var entry raft.Log
	err = r.logs.cache.GetLog(index, &entry)
	return LogPosition{Term: entry.Term, Index: index}, err
}

// onStoring is called before Raft entries are written.
func (r *Region) onStoring(logs []*raft.Log) {
	r.replica.decodeAhead(logs)
	if len(logs) > 0 {
		last := logs[len(logs)-1]
		r.lastEntry.Store(&LogPosition{Term: last.Term, Index: last.Index})
	}
}
