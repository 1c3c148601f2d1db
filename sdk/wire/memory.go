package wire

import (
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
)

// MemoryBytesMax is the maximum size of a memory's text in bytes.
const MemoryBytesMax = memory.TextMax

// MemoriesDefault is the default number of search results.
const MemoriesDefault = 10

// AllTeams selects the scopes of all teams in a search.
const AllTeams = memory.TeamPrefix + "*"

// Memory is a text that an agent stored for later sessions.
type Memory struct {
	ID         string       `json:"id"`     // digest of the proof that stored it
	Index      int64        `json:"index"`  // index of the proof's entry
	Scope      string       `json:"scope"`  // person, project:ID or team:NAME
	Owner      string       `json:"owner"`  // the author's owner
	Author     string       `json:"author"` // agent_id of the signer
	Time       outcome.Time `json:"time"`
	Text       string       `json:"text"`                  // empty if it was erased
	Replaces   string       `json:"replaces,omitempty"`    // ID of the previous version
	ReplacedBy string       `json:"replaced_by,omitempty"` // ID of the next version
	Sources    []string     `json:"sources,omitempty"`     // digests of the entries or memories that the author cites
	Until      outcome.Time `json:"until,omitempty"`       // when it expires
	Approver   string       `json:"approver,omitempty"`    // agent_id that signed its approval
	Forgotten  bool         `json:"forgotten,omitempty"`
	Revoked    bool         `json:"revoked,omitempty"` // its author is revoked, so searches leave it out
	Score      float64      `json:"score,omitempty"`   // search relevance; higher is better
}

// MemoryQuery is a search for memories.
type MemoryQuery struct {
	Query  string   `json:"query,omitempty"`  // if empty, the latest memories are listed
	Scopes []string `json:"scopes,omitempty"` // if empty, all scopes that the caller can read
	Limit  int      `json:"limit,omitempty"`
	After  int64    `json:"after,omitempty"` // index of the last memory on the previous page

	// Owned lists all memories that the caller's owner has stored and not forgotten, including replaced and expired
	// ones. The text is omitted from memories that the caller cannot read. Owned cannot be combined with a query.
	Owned bool `json:"owned,omitempty"`
}

// MemoriesMax is the maximum number of search results per page. A full page may be followed by another.
const MemoriesMax = 100

// MemoryList is a list of memories.
type MemoryList struct {
	Memories []Memory `json:"memories"`

	Behind *IndexLag `json:"behind,omitempty"` // set if the index is behind the ledger

	// Degraded says why semantic search was skipped for some or all memories, so that matches may be missing. It is
	// empty if the node has no embedding model.
	Degraded string `json:"degraded,omitempty"`
}

// MemoryHistory is a memory with its versions.
type MemoryHistory struct {
	Memory
	History []Memory `json:"history"` // all versions including this one, oldest first
}
