package wire

import (
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
)

// MemoryBytesMax is the longest text of a memory.
const MemoryBytesMax = memory.TextMax

// MemoriesDefault is the limit of a search that has none.
const MemoriesDefault = 10

// AllTeams selects the scopes of all teams in a search.
const AllTeams = memory.TeamPrefix + "*"

// Memory is a text that an agent stored for later sessions.
type Memory struct {
	ID         string       `json:"id"`     // digest of the proof that stored it
	Index      int64        `json:"index"`  // of that proof's entry
	Scope      string       `json:"scope"`  // person, project:ID or team:NAME
	Owner      string       `json:"owner"`  // of the author
	Author     string       `json:"author"` // agent_id of the signer
	Time       outcome.Time `json:"time"`
	Text       string       `json:"text"`                  // empty if it was erased
	Replaces   string       `json:"replaces,omitempty"`    // id of the version before it
	ReplacedBy string       `json:"replaced_by,omitempty"` // id of the version after it
	Sources    []string     `json:"sources,omitempty"`     // digests of the entries or memories that the author cites
	Until      outcome.Time `json:"until,omitempty"`       // when it expires
	Approver   string       `json:"approver,omitempty"`    // agent_id that signed its approval
	Forgotten  bool         `json:"forgotten,omitempty"`
	Score      float64      `json:"score,omitempty"` // in a search: higher is better
}

// MemoryQuery is a search for memories.
type MemoryQuery struct {
	Query  string   `json:"query,omitempty"`  // empty lists the latest
	Scopes []string `json:"scopes,omitempty"` // empty means all that the caller may read
	Limit  int      `json:"limit,omitempty"`
	After  int64    `json:"after,omitempty"` // for the next page: index of the last memory of the page before

	// Owned lists all that the caller's owner has stored and not forgotten, also replaced and expired memories. Those
	// that the caller may not read have no text. It takes no query.
	Owned bool `json:"owned,omitempty"`
}

// MemoriesMax is the highest limit of a search. A full page may have a next one.
const MemoriesMax = 100

// MemoryList is a list of memories.
type MemoryList struct {
	Memories []Memory `json:"memories"`

	Behind *IndexLag `json:"behind,omitempty"` // set if the index lacks the latest entries
}

// MemoryHistory is a memory with its versions.
type MemoryHistory struct {
	Memory
	History []Memory `json:"history"` // oldest first, itself included
}
