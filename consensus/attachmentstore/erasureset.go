package attachmentstore

import (
	"crypto/sha256"

	"github.com/bizra/bizra/protocol/entry"
)

// erasureSet indexes a list of erasures by what they cover. An erasure by digest covers that attachment in any entry.
// For a session, an agent or a memory, the map has the ledger index of the latest erasure, which covers only earlier
// entries.
type erasureSet struct {
	digests  map[[sha256.Size]byte]struct{}
	sessions map[string]int64
	agents   map[string]int64
	memories map[entry.MemoryAttachment]int64
}

// newErasureSet indexes erasures by what they cover: attachments with given digests, or those of a memory (an agent's
// note), a session or an agent. For the last three, it keeps the ledger index of the latest erasure, which covers only
// earlier entries.
func newErasureSet(erasures []entry.Erasure) *erasureSet {
	set := &erasureSet{
		digests:  map[[sha256.Size]byte]struct{}{},
		sessions: map[string]int64{},
		agents:   map[string]int64{},
		memories: map[entry.MemoryAttachment]int64{},
	}

	for i := range erasures {
		erasure := &erasures[i]
		for _, sum := range erasure.Attachments {
			set.digests[sum] = struct{}{}
		}

		for _, memory := range erasure.Memories {
			set.memories[memory] = max(set.memories[memory], erasure.Index)
		}

		if erasure.Session != "" {
			set.sessions[erasure.Session] = max(set.sessions[erasure.Session], erasure.Index)
		}
		if erasure.Agent != "" {
			set.agents[erasure.Agent] = max(set.agents[erasure.Agent], erasure.Index)
		}
	}

	return set
}

// covers reports whether one of the erasures applies to a record: by its digest, or because its session, its agent or
// its memory (an agent's note) was erased at a later ledger index.
func (e *erasureSet) covers(rec *parsedRecord) bool {
	_, named := e.digests[rec.digest]
	if named || rec.entry < e.sessions[string(rec.session)] || rec.entry < e.agents[string(rec.agent)] {
		return true
	}

	// Only an attachment outside of a session can be a memory.
	return len(rec.session) == 0 &&
		rec.entry < e.memories[entry.MemoryAttachment{Author: string(rec.agent), Text: rec.digest}]
}

// canSkipSegment reports whether a segment certainly has no record that the erasures cover. digestPrefixes has the
// first bytes of the digests of those records that may be memories (agents' notes). It says nothing about other
// records, so the result is false if anything but memories is erased.
func (e *erasureSet) canSkipSegment(digestPrefixes map[[4]byte]bool) bool {
	for m := range e.memories {
		if digestPrefixes[[4]byte(m.Text[:])] {
			return false
		}
	}
	return len(e.digests)+len(e.sessions)+len(e.agents) == 0
}
