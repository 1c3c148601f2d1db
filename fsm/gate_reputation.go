package fsm

import (
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// An agent's reputation feeds the accountability score. It belongs to the agent's account, so neither a new key nor a
// new instance clears it. The state has a record only of accounts with a violation.

// conduct counts an agent's entries.
type conduct struct {
	_        struct{} `cbor:",toarray"`
	Accepted int64    // number of accepted proofs, whatever the action
	Refused  int64
	Used     usage // of the agent's quota
}

// loadConduct reads an agent's conduct. That of an agent without proofs is zero.
func loadConduct(g store.Getter, id string) (*conduct, error) {
	c := &conduct{}
	if _, err := kv.Load(g, stateConduct.Key(id), c); err != nil {
		return nil, fmt.Errorf("read the conduct of agent %q: %w", id, err)
	}
	return c, nil
}

func loadReputation(g store.Getter, account string) (*reputation.History, error) {
	violations := reputation.Clean()
	_, err := kv.Load(g, stateReputation.Key(account), &violations)
	return &violations, err
}

// loadStanding reads the conduct and the reputation of a proof's agent.
func (m *Machine) loadStanding(eval *evaluation) (err error) {
	agent := &eval.sender.Agent
	if eval.conduct, err = m.conductOf(agent.ID); err != nil {
		return err
	}
	if eval.reputation, err = m.reputationOf(agent.Account()); err != nil {
		return err
	}

	eval.standing = eval.reputation.At(eval.at.Minute(), m.constitution.Breaker)
	return nil
}

// violates reports whether a proof costs reputation. A denial that the agent's own machine reports counts too.
func (eval *evaluation) violates() bool {
	// A report that another gate denies, for example for an old policy hash, is signed again. It must count only once.
	isFinal := eval.out.Code == pci.Success || eval.out.Code == pci.RejectFateViolation
	reported := eval.act.call.DeniedLocally && isFinal
	return eval.onRecord() && (eval.violation || reported)
}

// needsPenalty reports whether a denial must get an entry even beyond the limit of denials. Otherwise an agent could
// use up that limit with harmless mistakes, and then attack at no cost.
func (eval *evaluation) needsPenalty() bool {
	if !eval.violates() {
		return false
	}

	firstInMinute := eval.reputation.QuietFrom <= eval.at.Minute()
	return firstInMinute || eval.reputation.InMinute < reputation.BurstMax
}

// recordConduct counts the proof, records a violation, and adds the agent's new status to the outcome.
func (m *Machine) recordConduct(eval *evaluation) error {
	if !eval.onRecord() {
		return nil
	}
	defer m.leave(m.enter(LayerConduct))

	agent := &eval.sender.Agent
	if eval.out.Code == pci.Success {
		eval.conduct.Accepted++
	} else {
		eval.conduct.Refused++
	}
	m.conductMoved(agent.ID)

	if eval.violates() {
		eval.reputation.Penalize(eval.at.Minute(), m.constitution.Breaker)
		eval.standing = eval.reputation.At(eval.at.Minute(), m.constitution.Breaker)
		if err := kv.Save(m.txn, stateReputation.Key(agent.Account()), eval.reputation); err != nil {
			return err
		}
	}

	eval.out.Agent = agentStatus(agent, eval.standing, eval.at)
	return nil
}

func agentStatus(agent *registry.Agent, standing reputation.Status, at module.Time) *outcome.AgentStatus {
	status := &outcome.AgentStatus{Owner: agent.Who().Owner, Reputation: standing.Reputation}
	if standing.Open {
		status.Breaker = outcome.BreakerOpen
		status.Closes = outcome.Time(at.ClockAt(standing.Closes * module.MinuteMillis))
	}
	return status
}

// resetBreaker applies agent.reset, which restores the reputation of an agent and its instances.
func (m *Machine) resetBreaker(eval *evaluation) error {
	agent, err := m.registry.KnownAgent(m.exec(), eval.act.subject)
	if err != nil {
		return err
	}

	delete(m.agents.reputations, agent.Account())
	m.scratch.Delete(stateReputation.Key(agent.Account()))
	return nil
}
