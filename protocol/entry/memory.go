package entry

import (
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/memory"
)

// StoredMemory returns the memory, a note that agents can recall later, that the entry stored, if any. The memory's ID
// is the envelope digest, its author is the sender, and its owner is recorded in the region's state.
func (e *Entry) StoredMemory() (s memory.Store, ok bool) {
	if !e.Accepted(action.MemoryStore) {
		return s, false
	}
	return memory.ReadStore(pci.ReadObject(e.Envelope.Payload.Data)), true
}

// ForgottenMemory returns the IDs of the latest and oldest memories that the entry erased. A memory, an agent's note,
// can replace an earlier one, and all versions between the two were erased too. ok is false if the entry erased no
// memory.
func (e *Entry) ForgottenMemory() (latest, oldest string, ok bool) {
	if !e.Accepted(action.MemoryForget) || e.Outcome.Record == "" {
		return "", "", false
	}
	return memory.ReadID(pci.ReadObject(e.Envelope.Payload.Data), "memory"), e.Outcome.Record, true
}
