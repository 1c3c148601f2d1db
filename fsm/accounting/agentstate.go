package accounting

import (
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/protocol/outcome"
)

// An agent's reputation drives its circuit breaker, and so FATE's accountability score. It belongs to the agent's
// account, so neither a new key nor a new instance clears it. The state has a record only of accounts with a violation.

// conduct is the state record that counts an agent's accepted and denied proofs, and its quota usage.
type conduct struct {
	_        struct{} `cbor:",toarray"`
	Accepted int64    // number of accepted proofs, of any action
	Refused  int64
	Used     Usage // of the agent's quota
}

// loadConduct reads an agent's [conduct], its proof counts and quota usage. It leaves into unchanged if the agent has
// no record.
func loadConduct(state store.Getter, id string, into *conduct) error {
	if _, err := kv.Load(state, stateConduct.Key(id), into); err != nil {
		return fmt.Errorf("read reputation of agent %q: %w", id, err)
	}
	return nil
}

// loadReputation reads the violation history of an account, which is an agent and its instances. An account without a
// record has a clean one.
func loadReputation(state store.Getter, account string) (*reputation.History, error) {
	violations := reputation.Clean()
	_, err := kv.Load(state, stateReputation.Key(account), &violations)
	return &violations, err
}

// AgentState holds the counts, reputation and quota of the agent that sent the current proof.
type AgentState struct {
	agent      *registry.Agent
	conduct    *cachedConduct
	violations *reputation.History
	status     reputation.Status
	quota      quota // before this proof
}

// Load returns the proof counts ([conduct]), reputation and quota usage of the agent that sent the current proof. The
// reputation belongs to the agent's account, which all its instances share.
func (a *Accounts) Load(ex *module.Exec, agent *registry.Agent) (state AgentState, err error) {
	state.agent = agent
	if state.conduct, err = a.loadCachedConduct(ex, agent.ID); err != nil {
		return AgentState{}, err
	}
	if state.violations, err = a.loadCachedReputation(ex, agent.Account()); err != nil {
		return AgentState{}, err
	}

	state.status = state.violations.At(ex.Now.Minute(), ex.Doc.Constitution.Breaker)

	// Usage is charged in the parent transaction, because denied proofs count too.
	state.quota, err = loadQuota(ex.ParentTx, agent, &state.conduct.conduct, a.selfRegisteredUsage)
	return state, err
}

// BreakerOpen reports whether the agent's circuit breaker is open.
func (s *AgentState) BreakerOpen() bool { return s.status.Open }

// Status returns the agent's reputation for a receipt.
func (s *AgentState) Status(now module.Time) *outcome.AgentStatus {
	return newAgentStatus(s.agent, s.status, now)
}

// CanLoseReputation reports whether another violation would still lower the agent's reputation. Only the first
// [reputation.BurstMax] violations of a minute do.
func (s *AgentState) CanLoseReputation(now module.Time) bool {
	// QuietFrom is the minute after the latest violation.
	firstInMinute := s.violations.QuietFrom <= now.Minute()
	return firstInMinute || s.violations.InMinute < reputation.BurstMax
}

// newAgentStatus converts a reputation to the form in which receipts show it. The time at which an open circuit breaker
// closes is converted from log time, the ledger's monotonic clock, to the leader's clock.
func newAgentStatus(agent *registry.Agent, current reputation.Status, now module.Time) *outcome.AgentStatus {
	status := &outcome.AgentStatus{Owner: agent.Who().Owner, Reputation: current.Reputation}
	if current.Open {
		status.Breaker = outcome.BreakerOpen
		status.Closes = outcome.Time(now.ClockAt(current.Closes * module.MinuteMillis))
	}
	return status
}

// CountProof increments the agent's count of accepted or denied proofs. Call it for a proof that gets a ledger entry.
func (a *Accounts) CountProof(state *AgentState, accepted bool) {
	if accepted {
		state.conduct.Accepted++
	} else {
		state.conduct.Refused++
	}
	a.markDirty(state.conduct)
}

// Penalize records a violation, which lowers the agent's reputation and may open its circuit breaker. It writes to
// [module.Exec.ParentTx], which a denial of the proof does not roll back.
func (s *AgentState) Penalize(ex *module.Exec) error {
	breaker := ex.Doc.Constitution.Breaker
	s.violations.Penalize(ex.Now.Minute(), breaker)
	s.status = s.violations.At(ex.Now.Minute(), breaker)
	return kv.Save(ex.ParentTx, stateReputation.Key(s.agent.Account()), s.violations)
}

// frequentDenialThresholds returns the thresholds at which an agent's denials start and stop counting as frequent. They
// equal those of the default circuit breaker, but do not follow the constitution, which may disable the breaker.
func frequentDenialThresholds() reputation.Breaker {
	return reputation.Breaker{OpenBelow: 0.5, CloseAt: 0.6}
}

// NoteRuleDenial records that a rule denied a call of an agent with many instances. That costs no reputation, or one
// user could open the circuit breaker for all. The denials go into a separate history that only [View.FrequentlyDenied]
// reads. It writes to [module.Exec.ParentTx], which the denial does not roll back.
func (s *AgentState) NoteRuleDenial(ex *module.Exec) error {
	key := stateRuleDenials.Key(s.agent.Account())
	denied := reputation.Clean()
	if _, err := kv.Load(ex.ParentTx, key, &denied); err != nil {
		return err
	}

	denied.Penalize(ex.Now.Minute(), frequentDenialThresholds())
	return kv.Save(ex.ParentTx, key, &denied)
}

// Reset applies agent.reset, which restores the reputation of an agent and its instances, by deleting the histories
// that they share.
func (a *Accounts) Reset(ex *module.Exec, agent *registry.Agent) {
	delete(a.reputationCache, agent.Account())
	ex.Tx.Delete(stateReputation.Key(agent.Account()))
	ex.Tx.Delete(stateRuleDenials.Key(agent.Account()))
}
