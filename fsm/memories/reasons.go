package memories

import (
	"fmt"

	"github.com/bizra/bizra/protocol/memory"
)

// Reasons of denials. They are bytes of the ledger, so they must never change.
const (
	reasonMemoryTeam     = "memory-of-another-team"
	reasonMemoryUnknown  = "memory-unknown"
	reasonMemoryExists   = "memory-exists"
	reasonMemoryExpired  = "memory-expired"
	reasonMemoryScope    = "memory-scope-differs"
	reasonMemoryGone     = "memory-gone"
	reasonMemoryVersions = "memory-history-full"
	reasonMemoryOwner    = "memory-of-another-owner"
	reasonMemoriesFull   = "memory-limit-reached"
)

//nolint:gochecknoglobals // constant
var sentences = map[string]string{
	reasonMemoryTeam: "Only members of a team can store its memories; " +
		"an operator adds the agent with `bizra agent teams AGENT TEAM`.",
	reasonMemoryUnknown: "No memory with this id exists in this region; search for it, and give its whole id.",
	reasonMemoryExists: "The agent has already stored a memory with this text and salt. " +
		"To store the text again, take a new salt.",
	reasonMemoryExpired: "data.until has passed; give a later time in Unix milliseconds, or leave it out.",
	reasonMemoryScope: "data.replaces names a memory of another scope or another owner; " +
		"a memory can replace only one of its own scope.",
	reasonMemoryGone: "data.replaces names a memory that is already replaced or forgotten; " +
		"replace its newest version, or store a new memory.",
	reasonMemoryVersions: fmt.Sprintf("A memory has at most %d versions; store a new memory, and forget this one.",
		memory.VersionsMax),
	reasonMemoryOwner: "Only its author, an agent of the author's owner or an operator can forget a memory; " +
		"ask one of them.",
	reasonMemoriesFull: "The agent's owner has stored as many memories as it may, counting forgotten ones; " +
		"an operator can raise limits.memories_per_owner in the constitution.",
}

// Explain says what a reason of this package means and what to do. It returns "" for any other reason.
func Explain(reason string) string { return sentences[reason] }
