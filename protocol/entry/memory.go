package entry

import (
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/memory"
)

// StoredMemory returns the memory that the entry stored. ok is false if it stored none. The memory's id is the digest
// of the envelope, its author is the sender, and the region's state has its owner.
func (e *Entry) StoredMemory() (s memory.Store, ok bool) {
	if !e.Accepted(action.MemoryStore) {
		return s, false
	}
	return memory.ReadStore(pci.ReadObject(e.Envelope.Payload.Data)), true
}

// ForgottenMemory returns the ids of the latest and the oldest memory that the entry erased. It also erased the
// versions between them. ok is false if it erased none.
func (e *Entry) ForgottenMemory() (newest, oldest string, ok bool) {
	if !e.Accepted(action.MemoryForget) || e.Outcome.Record == "" {
		return "", "", false
	}
	return memory.ReadID(pci.ReadObject(e.Envelope.Payload.Data), "memory"), e.Outcome.Record, true
}
