package fsm

import (
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
)

// A record that outlives the horizon stays on every node of the region, in every mirror and in every snapshot. Each
// kind is therefore limited in size and in number; see "What outlives the horizon" in docs/spec/protocol.md. This
// file has the limits that do not follow from an action's schema or from another limit.

const (
	// MemoryProofBytesMax limits the envelope of memory.store, of which the state keeps a copy. The fields of the
	// largest memory leave room for some conditions in data.cleared.
	MemoryProofBytesMax = 4 << 10

	// PermanentRecordsMax limits the permanent records that one operator key or one invitation adds, and the number of
	// self-registered agents. The limit is per key, so a stolen key cannot use up the other operators' allowance.
	PermanentRecordsMax = 1_000_000
)

// checkMemoryProofSize rejects a memory.store proof (a note for agents to recall later) that exceeds
// [MemoryProofBytesMax], because the state keeps a permanent copy of it.
func checkMemoryProofSize(env *pci.Envelope) error {
	size := len(env.Canonical())
	if env.Payload.Action != action.MemoryStore || size <= MemoryProofBytesMax {
		return nil
	}
	return pci.Rejectf(pci.RejectSchema,
		"the proof is %d bytes, which exceeds the memory.store limit of %d: list fewer conditions in data.cleared",
		size, MemoryProofBytesMax)
}

// permanentRecordCount returns how many records the action adds that are never pruned, and so count toward its sender's
// [PermanentRecordsMax]. Revocations do not count: they must always be possible, and add no record.
func (a *parsedAction) permanentRecordCount() int64 {
	switch a.name {
	case action.AgentRegister, action.AttachmentErase, action.RegionVoter, action.ChildRegister,
		action.AccessInvite, action.AccessJoin:
		return 1
	case action.AccessGrant:
		return a.registry.GrantsAdded()
	default:
		return 0
	}
}

// chargePermanentRecords adds the records that a proof has created and that are never pruned, such as agent
// registrations, to its sender's total. It denies the proof if the total would exceed [PermanentRecordsMax].
func (m *Machine) chargePermanentRecords(eval *evaluation) error {
	added := eval.act.permanentRecordCount()
	payer := eval.env.Sender.PublicKey[:]
	if eval.sender.SelfRegistering {
		added = 1
		payer = nil // self-registered agents share one total, because anyone can generate keys
	}
	if added == 0 {
		return nil
	}

	var count int64
	key := statePermanentCount.Key(string(payer))
	if _, err := kv.Load(m.actionTxn, key, &count); err != nil {
		return err
	}
	if count+added > PermanentRecordsMax {
		return module.Deny(pci.RejectInvariantFailed, reasonPermanentFull)
	}
	return kv.Save(m.actionTxn, key, count+added)
}
