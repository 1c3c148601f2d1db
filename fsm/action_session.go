package fsm

import (
	"strings"

	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
)

// checkTip loads the proof's session into eval, and denies a step unless its parent (payload.state_hash) is a tip: one
// of the steps that the session can continue from. It passes proofs without a session.
//
// It runs before all checks whose denials create an entry or count against the agent. An agent may sign a chain of
// steps in advance, and if one is denied, the steps after it therefore leave no trace.
func (m *Machine) checkTip(eval *evaluation) (err error) {
	step := &eval.act.step
	if step.Session == "" {
		return nil
	}

	eval.session, eval.latestIndex, err = m.lookupSession(step.Session)

	// session.open has no parent step.
	if err != nil || step.Type == session.Genesis {
		return err
	}
	if eval.session == nil {
		// A first transition opens its session by referencing the federation document, as session.open does.
		if eval.act.name != action.SessionTransition || step.StateHash != m.head.DocumentDigest {
			return module.Deny(pci.RejectStateMismatch, session.ReasonSessionUnknown)
		}

		// All regions share the federation document. Without the region's name, anyone could replay the session in
		// another region that accepts the agent's key.
		if !eval.act.hasRegion {
			return pci.Rejectf(pci.RejectSchema,
				`data.region is required in the proof that opens a session: add "region": %q`, m.cfg.Region)
		}
		return nil
	}

	tip, ok := eval.session.Session.Tip(step.StateHash)
	if !ok && eval.session.Session.CheckRole(step.Agent) != nil {
		// Fetching the tips would not help an agent that may not use the session.
		return module.Deny(pci.RejectStateMismatch, session.ReasonSessionExists)
	}
	if !ok {
		return module.Deny(pci.RejectStateMismatch, session.ReasonNotATip)
	}

	eval.parentIndex = tip.Index
	eval.parentState = tip.State.String()
	return nil
}

// openOrExtendSession opens a session or adds a step to one. It checks, in order, the policy's rules (FATE), the
// session's state machine, its call budget and the market licenses. It then stages the session's new record, which is
// written with the ledger entry. [Machine.checkTip] must have loaded the session into eval.
func (m *Machine) openOrExtendSession(eval *evaluation) error {
	step := &eval.act.step
	step.Index = m.log.Size()
	if step.Type == session.Genesis {
		return m.openSession(eval)
	}

	// A first transition opens its session implicitly.
	if eval.session == nil {
		eval.session = m.newSession(session.Unopened(*step), eval.act.tier)
	}

	rec := eval.session
	current := &rec.Session
	if err := current.CheckRole(step.Agent); err != nil {
		return err
	}

	// A merge may combine only tips.
	if err := current.CheckHeads(step); err != nil {
		return err
	}
	if err := m.checkFate(eval); err != nil {
		return err
	}

	next, err := m.computeNextSession(eval)
	if err != nil {
		return err
	}
	if err := m.checkBudget(eval, rec); err != nil {
		return err
	}
	if err := m.checkLicenses(eval); err != nil {
		return err
	}

	// rec may be shared with the cache, which must not keep a change that gets no entry. [Machine.writeSessionChange]
	// puts the record back.
	m.sessions.remove([]byte(current.ID))
	rec.Session = *next
	if eval.act.isCall() {
		rec.Calls++
	}

	// The NTU is the session's running summary of successes and failures.
	if err := m.updateSessionNTU(eval, rec); err != nil {
		return err
	}

	m.stageSessionChange(eval, rec)
	return accounting.AddSpent(m.exec(), &eval.sender.Agent, step.Session, eval.act.call.Spent)
}

// computeNextSession returns the session as it would be after the proof's step, or denies a step that the session's
// state machine does not allow. A rollback returns to the state of an earlier step, which it looks up first.
func (m *Machine) computeNextSession(eval *evaluation) (_ *session.Session, err error) {
	defer m.leaveLayer(m.enterLayer(LayerSession))
	step := &eval.act.step
	if step.Type == session.Rollback {
		if step.To, err = m.findAncestorState(eval); err != nil {
			return nil, err
		}
	}
	return eval.session.Session.Apply(step)
}

// openSession applies session.open, and denies it if the session already exists.
func (m *Machine) openSession(eval *evaluation) error {
	// A session's first proof references the federation document by its digest, and every later one references an
	// earlier proof. No step of a session can therefore be replayed in another federation.
	if eval.env.Payload.StateHash != hexOf(m.head.DocumentDigest[:]) {
		return module.Deny(pci.RejectPolicyMismatch, session.ReasonOtherDocument)
	}
	if eval.session != nil {
		return module.Deny(pci.RejectStateMismatch, session.ReasonSessionExists)
	}

	rec := m.newSession(session.Open(eval.act.step), eval.act.tier)
	eval.out.Budget = new(rec.budget(m.constitution))
	m.stageSessionChange(eval, rec)
	return nil
}

// newSession returns the record of a new session. tier is the requested size of its call budget, or nil for the
// default.
func (m *Machine) newSession(opened session.Session, tier *budget.Tier) *sessionRecord {
	// The strings are slices of the envelope. Copy them, or the cached record would keep the whole envelope in memory.
	opened.ID = strings.Clone(opened.ID)
	opened.Opener = strings.Clone(opened.Opener)
	for i, agent := range opened.Agents {
		opened.Agents[i] = strings.Clone(agent)
	}

	return &sessionRecord{Session: opened, Tier: m.chooseTier(tier)}
}
