package fsm

import (
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
)

// Memory is the state's record of a memory. The entry that stored it has the rest: see [entry.Entry.StoredMemory].
type Memory struct {
	_ struct{} `cbor:",toarray"`
	entry.MemoryText
	Owner      string // [registry.Agent.Payer] of the author then, so an agent that registered itself cannot choose it
	Scope      string
	Replaces   string // id of a memory, or ""
	ReplacedBy string
	Version    int64 // 1 if it replaced none
	Forgotten  int64 // index of the entry that erased it; 0 if none did
}

func memoryTextKey(t entry.MemoryText) []byte {
	return stateMemoryText.Key(string(t.Text[:]) + t.Author)
}

func (a *parsedAction) readMemory(data *pci.Object) {
	a.memory = memory.ReadStore(data)
	a.call.ReadMemory(data, &a.memory)
}

// Memory returns the record of the memory with an id, or [ErrNotFound].
func (v *View) Memory(id string) (*Memory, error) {
	return kv.Get[Memory](v.snap, stateMemory.Key(id), "memory "+id)
}

// HasMemories reports whether the region has ever stored a memory.
func (v *View) HasMemories() (bool, error) {
	first, err := kv.List[Memory](v.snap, stateMemory, stateMemory.Key(""), 1)
	return len(first) > 0, err
}

// memory returns the record of a memory, or denies an unknown id.
func (m *Machine) memory(id string) (rec Memory, err error) {
	found, err := kv.Load(m.scratch, stateMemory.Key(id), &rec)
	if err == nil && !found {
		err = module.Deny(pci.RejectInvariantFailed, reasonMemoryUnknown)
	}
	return rec, err
}

// storeMemory records a memory. The rules come last, so that nobody is asked to approve a memory that cannot be stored.
func (m *Machine) storeMemory(eval *evaluation) error {
	sent := &eval.act.memory
	agent := &eval.sender.Agent
	digest := eval.env.Digest()
	id := hexOf(digest[:])
	rec := Memory{
		MemoryText: entry.MemoryText{agent.ID, sent.Text},
		Owner:      agent.Payer(),
		Scope:      sent.Scope,
		Replaces:   sent.Replaces,
		Version:    1,
	}
	if !agent.MayUseScope(sent.Scope) {
		return module.Deny(pci.RejectRoleViolation, reasonMemoryTeam)
	}
	if sent.Until != 0 && sent.Until <= eval.at.Clock {
		return module.Deny(pci.RejectInvariantFailed, reasonMemoryExpired)
	}

	// If two memories shared a text, forgetting one would erase both.
	used, err := kv.Load(m.scratch, memoryTextKey(rec.MemoryText), new(string))
	if err != nil {
		return err
	}
	if used {
		return module.Deny(pci.RejectInvariantFailed, reasonMemoryExists)
	}

	if sent.Replaces != "" {
		if err := m.replaceMemory(id, &rec); err != nil {
			return err
		}
	}

	if err := m.countMemory(rec.Owner); err != nil {
		return err
	}
	if err := m.judgeMemory(eval); err != nil {
		return err
	}
	if err := kv.Save(m.scratch, memoryTextKey(rec.MemoryText), id); err != nil {
		return err
	}
	return kv.Save(m.scratch, stateMemory.Key(id), &rec)
}

// countMemory counts a new memory, or denies it if its owner has too many.
func (m *Machine) countMemory(owner string) error {
	var stored int64
	key := stateMemoryCount.Key(owner)
	if _, err := kv.Load(m.scratch, key, &stored); err != nil {
		return err
	}
	if stored >= m.constitution.Limits.MemoriesPerOwner {
		return module.Deny(pci.RejectInvariantFailed, reasonMemoriesFull)
	}
	return kv.Save(m.scratch, key, stored+1)
}

// replaceMemory makes a new memory the next version of the one that it names.
func (m *Machine) replaceMemory(id string, rec *Memory) error {
	old, err := m.memory(rec.Replaces)
	if err != nil {
		return err
	}

	ownerMayReplace := old.Owner == rec.Owner || memory.IsTeam(rec.Scope)
	switch {
	case old.Scope != rec.Scope || !ownerMayReplace:
		return module.Deny(pci.RejectRoleViolation, reasonMemoryScope)
	case old.ReplacedBy != "" || old.Forgotten != 0:
		return module.Deny(pci.RejectInvariantFailed, reasonMemoryGone)
	case old.Version >= memory.VersionsMax:
		return module.Deny(pci.RejectInvariantFailed, reasonMemoryVersions)
	}

	old.ReplacedBy = id
	rec.Version = old.Version + 1
	return kv.Save(m.scratch, stateMemory.Key(rec.Replaces), &old)
}

// judgeMemory applies the rules to a memory. Only a signed approval of exactly this memory answers a rule that asks.
// An approval that the memory names must be valid even if no rule asks, see [Machine.judgeFate].
func (m *Machine) judgeMemory(eval *evaluation) error {
	w := &eval.act.call
	limits := limitCounter{machine: m, eval: eval}
	verdict := w.ApplyRules(m.policy.applied.Rules, new(eval.sender.Agent.Who()), &eval.out.Details, limits.count)
	eval.violation = w.Forbidden

	// A memory could carry what misled the agent into later sessions.
	if eval.standing.BreakerOpen() && verdict != effect.Deny {
		w.Hold(fate.BreakerRule(), &eval.out.Details)
		verdict = effect.Ask
	}

	switch {
	case limits.err != nil:
		return limits.err
	case verdict == effect.Deny:
		return module.Deny(pci.RejectFateViolation, reasonFateRule)
	case verdict == effect.Ask && !w.Approval.Given:
		return m.requireApproval(eval)
	case !w.Approval.Given:
		return nil
	case w.Approval.Call != *w.Request:
		return module.Deny(pci.RejectFateViolation, outcome.ReasonApprovalDiffers)
	}
	return approvals.Spend(m.exec(), eval.attempt())
}

func (s *sender) mayForget(rec *Memory) bool {
	return s.Operator || s.Agent.ID == rec.Author || s.Agent.Payer() == rec.Owner
}

// forgetMemory erases a memory and those that it replaced, back to the first one that the sender may not forget.
// The outcome's record names the oldest, so that a backup can tell from the entries alone which texts to erase.
func (m *Machine) forgetMemory(eval *evaluation) error {
	var erased entry.Erasure
	for id := eval.act.forget; id != ""; {
		rec, err := m.memory(id)
		if err != nil {
			return err
		}
		if !eval.sender.mayForget(&rec) {
			if id == eval.act.forget {
				return module.Deny(pci.RejectRoleViolation, reasonMemoryOwner)
			}
			break
		}

		if rec.Forgotten == 0 {
			rec.Forgotten = m.log.Size()
			eval.out.Record = id
			erased.Memories = append(erased.Memories, rec.MemoryText)
			m.scratch.Delete(memoryTextKey(rec.MemoryText))
			if err := kv.Save(m.scratch, stateMemory.Key(id), &rec); err != nil {
				return err
			}
		}

		id = rec.Replaces
	}

	if erased.Memories == nil {
		return nil
	}
	return kv.Save(m.scratch, stateErasure.Indexed(m.log.Size()), &erased)
}
