package fsmrig

import (
	"fmt"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/memory"
)

// MemoryData returns payload.data of memory.store. more has pairs of field names and values to set.
func MemoryData(scope, text string, more ...any) map[string]any {
	d := map[string]any{
		"region": "a",
		"scope":  scope,
		"text":   attachment.Digest{SHA256: AttachmentSum(text), Length: int64(len(text))}.Fields(),
	}
	for i := 0; i < len(more); i += 2 {
		d[fmt.Sprint(more[i])] = more[i+1]
	}
	return d
}

// MemoryApprovalData returns payload.data of the approval.grant for a memory.
func MemoryApprovalData(agent string, s memory.Store, until int64) map[string]any {
	return map[string]any{
		"region":   "a",
		"agent_id": agent,
		"call":     s.Call(),
		"effects":  EffectsData(memory.Effects(s.Scope)),
		"until":    until,
		"once":     false,
	}
}

// StoreMemory submits memory.store, which must be accepted, and returns the memory's ID.
func (r *Rig) StoreMemory(a *fsmtest.Sender, scope, text string, more ...any) string {
	r.T.Helper()
	rec := r.SubmitExpect(pci.Success, a.Sign("memory.store", MemoryData(scope, text, more...), ""))
	return fmt.Sprintf("%x", rec.Digest)
}

// ForgetProof returns the memory.forget for a memory.
func ForgetProof(a *fsmtest.Sender, id string) *pci.Envelope {
	return a.Sign("memory.forget", map[string]any{"region": "a", "memory": id}, "")
}
