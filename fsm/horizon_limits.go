package fsm

import (
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
)

// A record that outlives the horizon stays on each node of the region, in each mirror and in each snapshot. So each
// kind has a limit of size and one of number; docs/reference/protocol.md lists them. This file has the limits that
// do not follow from the form of an action, or from the limit of another kind.

const (
	// MemoryProofBytesMax limits the envelope of memory.store, of which the state keeps a copy. The fields of the
	// largest memory leave room for some conditions in data.cleared.
	MemoryProofBytesMax = 4 << 10

	// LastingRecordsMax limits the records that one operator key or one invitation adds, and the agents that register
	// themselves. The limit is for each key, so a thief cannot use up that of the other operators.
	LastingRecordsMax = 1_000_000
)

// checkMemoryProofSize denies a proof that is too large for the state to keep.
func checkMemoryProofSize(env *pci.Envelope) error {
	size := len(env.Canonical())
	if env.Payload.Action != action.MemoryStore || size <= MemoryProofBytesMax {
		return nil
	}
	return pci.Rejectf(pci.RejectSchema,
		"the proof is %d bytes, which exceeds the memory.store limit of %d: list fewer conditions in data.cleared",
		size, MemoryProofBytesMax)
}

// permanentRecordCount returns how many records of an action count against [LastingRecordsMax]. Revocations do not
// count: they must always be possible, and add no record.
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

// chargePermanentRecords counts the records that an accepted proof has added, or denies it if its sender has too many.
func (m *Machine) chargePermanentRecords(eval *evaluation) error {
	added := eval.act.permanentRecordCount()
	payer := eval.env.Sender.PublicKey[:]
	if eval.sender.SelfRegistering {
		added = 1
		payer = nil // anybody can make another key
	}
	if added == 0 {
		return nil
	}

	var count int64
	key := statePermanentCount.Key(string(payer))
	if _, err := kv.Load(m.scratch, key, &count); err != nil {
		return err
	}
	if count+added > LastingRecordsMax {
		return module.Deny(pci.RejectInvariantFailed, reasonPermanentFull)
	}
	return kv.Save(m.scratch, key, count+added)
}
