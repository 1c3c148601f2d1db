package fsm

import (
	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/memories"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
)

func (a *parsedAction) readMemory(data *pci.Object) {
	a.memory = memory.ReadStore(data)
	a.call.ReadMemory(data, &a.memory)
}

func (a *parsedAction) readForget(data *pci.Object) { a.forgetID = memory.ReadID(data, "memory") }

func (a *parsedAction) readErase(data *pci.Object) { a.erasure = entry.ReadErasure(data) }

// storeMemory is the handler of memory.store, which records a note that agents can recall later. It applies the
// policy's rules last, so that nobody is asked to approve a memory that cannot be stored.
func (m *Machine) storeMemory(eval *evaluation) error {
	if err := memories.Store(m.exec(), &eval.sender.Agent, eval.env.Digest(), &eval.act.memory); err != nil {
		return err
	}
	return m.checkMemoryRules(eval)
}

// checkMemoryRules applies the policy's rules to a memory.store proof, which saves a note for later sessions, and
// denies it if they forbid it or it lacks a required approval. Only a signed approval of exactly this memory counts. As
// in [Machine.checkFate], an approval that the proof references must be valid even if no rule requires one, and is used
// up.
func (m *Machine) checkMemoryRules(eval *evaluation) error {
	call := &eval.act.call
	limits := limitCounter{machine: m, eval: eval}
	verdict := call.ApplyRules(m.policy.effective.Rules, new(eval.sender.Agent.Who()), &eval.out.Details, limits.count)
	eval.forbidden = call.Forbidden

	// The agent's circuit breaker opens after repeated violations. Every memory then requires approval, because it
	// could carry whatever misled the agent into later sessions.
	if eval.agentState.BreakerOpen() && verdict != effect.Deny {
		call.Hold(fate.BreakerRule(), &eval.out.Details)
		verdict = effect.Ask
	}

	switch {
	case limits.err != nil:
		return limits.err
	case verdict == effect.Deny:
		return module.Deny(pci.RejectFateViolation, reasonFateRule)
	case verdict == effect.Ask && !call.Approval.Given:
		return m.requireApproval(eval)
	case !call.Approval.Given:
		return nil
	case call.Approval.Call != *call.Request:
		// The approval is for something other than this memory.
		return module.Deny(pci.RejectFateViolation, outcome.ReasonApprovalDiffers)
	}
	return approvals.Spend(m.exec(), eval.approvalAttempt())
}

// forgetMemory is the handler of memory.forget, which erases a note that an agent has stored. It records the oldest
// erased memory in the outcome, so that a backup can tell from the entries alone which attachments (off-ledger texts)
// to erase.
func (m *Machine) forgetMemory(eval *evaluation) (err error) {
	eval.out.Record, err = memories.Forget(m.exec(), &eval.sender.Sender, eval.act.forgetID)
	return err
}

func (m *Machine) eraseAttachments(eval *evaluation) error {
	if err := memories.Erase(m.exec(), &eval.act.erasure); err != nil {
		return err
	}
	return accounting.EndErasedLimitKey(m.exec(), eval.act.erasure.Attachments)
}

// Erasures is [memories.View.Erasures] in the current state. Any goroutine may call it.
func (m *Machine) Erasures(from int64) ([]entry.Erasure, error) {
	return Query(m, func(v *View) ([]entry.Erasure, error) { return v.Memories().Erasures(from) })
}
