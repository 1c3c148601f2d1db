package memories

import (
	"fmt"

	"github.com/bizra/bizra/protocol/memory"
)

// Denial reasons. They are part of the ledger, so they must never change.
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
	reasonMemoryTeam: "Only team members can store a team's memories. " +
		"An operator can add the agent with `bizra agent teams AGENT TEAM`.",
	reasonMemoryUnknown: "No memory with this ID exists in this region. Search for it, and use its full ID.",
	reasonMemoryExists: "The agent has already stored a memory with this text and salt. To store the text again, " +
		"use a new salt.",
	reasonMemoryExpired: "data.until is in the past. Specify a later time in Unix milliseconds, or omit it.",
	reasonMemoryScope: "data.replaces refers to a memory with a different scope or owner. " +
		"A memory can only replace one in the same scope.",
	reasonMemoryGone: "data.replaces refers to a memory that has already been replaced or forgotten. " +
		"Replace its latest version, or store a new memory.",
	reasonMemoryVersions: fmt.Sprintf("A memory can have at most %d versions. Store a new memory and forget this one.",
		memory.VersionsMax),
	reasonMemoryOwner: "A memory can only be forgotten by its author, an agent with the same owner, or an operator. " +
		"Ask one of them.",
	reasonMemoriesFull: "The agent's owner has reached the limit on stored memories, which includes forgotten ones. " +
		"An operator can raise limits.memories_per_owner in the constitution.",
}

// Explain says what a reason of this package means and what to do. It returns "" for any other reason.
func Explain(reason string) string { return sentences[reason] }
