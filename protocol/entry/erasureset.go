package entry

// ErasureSet indexes a list of erasures by what they cover. Each map has the ledger index of the latest erasure, which
// covers only earlier entries. That includes an erasure by digest, because the retries of a call have equal digests.
type ErasureSet struct {
	digests  map[[32]byte]int64
	sessions map[string]int64
	agents   map[string]int64
	memories map[MemoryAttachment]int64
}

// NewErasureSet indexes erasures, which may be in any order.
func NewErasureSet(erasures []Erasure) *ErasureSet {
	set := &ErasureSet{
		digests:  map[[32]byte]int64{},
		sessions: map[string]int64{},
		agents:   map[string]int64{},
		memories: map[MemoryAttachment]int64{},
	}

	for i := range erasures {
		set.Add(&erasures[i])
	}
	return set
}

// Add adds an erasure, which may be earlier or later than the others.
func (s *ErasureSet) Add(erasure *Erasure) {
	for _, sum := range erasure.Attachments {
		s.digests[sum] = max(s.digests[sum], erasure.Index)
	}

	for _, memory := range erasure.Memories {
		s.memories[memory] = max(s.memories[memory], erasure.Index)
	}

	if erasure.Session != "" {
		s.sessions[erasure.Session] = max(s.sessions[erasure.Session], erasure.Index)
	}
	if erasure.Agent != "" {
		s.agents[erasure.Agent] = max(s.agents[erasure.Agent], erasure.Index)
	}
}

// Covers reports whether one of the erasures applies to an attachment of the ledger entry with this index, because
// its digest, its session, its agent or its memory (an agent's note) was erased at a later index. session is "" for a
// proof outside of sessions.
func (s *ErasureSet) Covers(index int64, session, agent string, digest [32]byte) bool {
	if index < s.digests[digest] || index < s.sessions[session] || index < s.agents[agent] {
		return true
	}

	// Only an attachment outside of a session can be a memory.
	return session == "" && index < s.memories[MemoryAttachment{Author: agent, Text: digest}]
}
