package region

import (
	"cmp"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// Raft assumes that no voter loses what it has stored. A voter that runs from an older copy of its disk can form a
// majority with a lagging voter, and that majority lacks committed entries. [Region.checkAcknowledged] detects such a
// voter only while its last leader is running. In the other cases, two rules protect the entries on the third voter's
// disk: [Region.supportsCandidate] and [Region.checkLeaderLog]. See "Old disks" in docs/spec/safety.md.

// LogPosition identifies a Raft entry by its term and index. The zero value is the end of an empty log.
type LogPosition struct {
	_           struct{} `cbor:",toarray"`
	Term, Index uint64
}

// Compare compares the last entries of two logs as an election does: the more up-to-date log is greater (Raft paper,
// section 5.4.1).
func (p LogPosition) Compare(other LogPosition) int {
	return cmp.Or(cmp.Compare(p.Term, other.Term), cmp.Compare(p.Index, other.Index))
}

// headStartTimeouts is how long the voter with the longest log has a head start, in election timeouts. It is limited,
// because that voter may fail before it is elected.
const headStartTimeouts = 10

// headStart is the end of the longest log among the voters that were running when this one started, and the time until
// which this voter supports no shorter log.
type headStart struct {
	longest LogPosition
	until   time.Time
}

// supportsCandidate reports whether this voter supports a candidate, possibly itself, whose log ends at last. The
// longest log that it saw among the voters at startup has a head start: until there is a leader or that time expires,
// it supports no candidate with a shorter log. Otherwise, a voter with a rolled-back disk and a lagging voter could
// elect a leader that lacks committed entries.
func (r *Region) supportsCandidate(last LogPosition) bool {
	start := r.headStart.Load()
	return start == nil || last.Compare(start.longest) >= 0 || time.Now().After(start.until)
}

// maskUnsupportedCandidate rewrites a vote request to show an empty log if its candidate is behind another running
// voter, and so may lack committed entries ([Region.supportsCandidate]). Raft then denies the vote, which is always
// safe.
func (t *transport) maskUnsupportedCandidate(lastTerm, lastIndex *uint64) {
	if t.cfg.SupportsCandidate != nil && !t.cfg.SupportsCandidate(LogPosition{Term: *lastTerm, Index: *lastIndex}) {
		*lastTerm = 0
		*lastIndex = 0
	}
}

// checkLeaderLog stops this voter, and returns an error, if a leader would overwrite entries that this voter has
// applied. That happens if the leader was elected by voters with rolled-back disks. term is the leader's term, and
// leaderEntries are positions in its log.
func (r *Region) checkLeaderLog(leader raft.ServerID, term uint64, leaderEntries ...LogPosition) error {
	applied := r.replica.appliedPosition.Load()

	// A deposed leader may have entries that were never committed. Raft ignores its requests anyway.
	if applied == nil || term < r.raft.Load().CurrentTerm() {
		return nil
	}

	// Terms never decrease along a log. So a log with a later term at or before the applied index lacks the applied
	// entry.
	for _, entry := range leaderEntries {
		if entry.Index <= applied.Index && entry.Term > applied.Term {
			reason := fmt.Errorf("%w: %s is missing entry %d of the Raft log. The voters that elected it are running "+
				"from older copies of their disks, so some acknowledged proofs may exist only on this disk. Stop "+
				"the other voters and run `bizra region recover --data-dir DIR` on this data directory",
				ErrLeaderLacksEntries, r.cfg.DescribePeer(leader), applied.Index)
			err := &ClaimError{By: leader, Err: reason}
			r.fail(err)
			return err
		}
	}

	// This voter has a leader now, so it stops favoring the longest log in elections; see supportsCandidate.
	r.headStart.Store(nil)
	return nil
}

// positionsOf returns the positions in the leader's log that a request reveals: the previous entry and the new ones.
func positionsOf(request *raft.AppendEntriesRequest) []LogPosition {
	positions := make([]LogPosition, 0, 1+len(request.Entries))
	positions = append(positions, LogPosition{Term: request.PrevLogTerm, Index: request.PrevLogEntry})
	for _, entry := range request.Entries {
		positions = append(positions, LogPosition{Term: entry.Term, Index: entry.Index})
	}
	return positions
}

// lastLogPosition returns the position of the log's last entry, or that of the latest snapshot if the log ends before
// it.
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

// onStoring is called before Raft entries are written. It starts decoding their proofs, and records the new end of the
// log.
func (r *Region) onStoring(logs []*raft.Log) {
	r.replica.decodeAhead(logs)
	if len(logs) > 0 {
		last := logs[len(logs)-1]
		r.lastEntry.Store(&LogPosition{Term: last.Term, Index: last.Index})
	}
}
