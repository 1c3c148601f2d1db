package attachmentstore

import (
	"crypto/sha256"

	"github.com/bizra/bizra/protocol/entry"
)

type erased struct {
	texts    map[[sha256.Size]byte]struct{}
	sessions map[string]int64 // attachments of the session before this entry
	agents   map[string]int64
	memories map[entry.MemoryAttachment]int64
}

func erasedBy(list []entry.Erasure) *erased {
	e := &erased{
		texts:    map[[sha256.Size]byte]struct{}{},
		sessions: map[string]int64{},
		agents:   map[string]int64{},
		memories: map[entry.MemoryAttachment]int64{},
	}

	for i := range list {
		one := &list[i]
		for _, sum := range one.Attachments {
			e.texts[sum] = struct{}{}
		}

		for _, text := range one.Memories {
			e.memories[text] = max(e.memories[text], one.Index)
		}

		if one.Session != "" {
			e.sessions[one.Session] = max(e.sessions[one.Session], one.Index)
		}
		if one.Agent != "" {
			e.agents[one.Agent] = max(e.agents[one.Agent], one.Index)
		}
	}

	return e
}

func (e *erased) has(f *frame) bool {
	_, named := e.texts[f.sum]
	if named || f.entry < e.sessions[string(f.session)] || f.entry < e.agents[string(f.agent)] {
		return true
	}

	// Only an attachment outside of a session can be a memory.
	return len(f.session) == 0 && f.entry < e.memories[entry.MemoryAttachment{Author: string(f.agent), Text: f.sum}]
}

// spares reports whether the erasure can skip a segment, given its [segment.sums]. The sums describe only memories, so
// it returns false if anything else is erased too.
func (e *erased) spares(sums map[[4]byte]bool) bool {
	for m := range e.memories {
		if sums[[4]byte(m.Text[:])] {
			return false
		}
	}
	return len(e.texts)+len(e.sessions)+len(e.agents) == 0
}
