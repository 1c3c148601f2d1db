package fsm

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/governance/budget"
)

// A gateway reports in data.spent what a call of a model has used, and the region adds it up. Gateways enforce the
// limits. The region denies no step for its amount, because the answer has been paid for by then.
//
// There is one record for each owner and one for each agent, both of limited size. So the sums grow only with the
// registry.

// Limits of the sums that the state keeps.
const (
	SpendingDaysKept     = 31 // for each owner: the newest days on which it spent
	SpendingSessionsKept = 16 // for each agent: the sessions in which it spent last
)

// OwnerSpending has what all agents of an owner have spent.
type OwnerSpending struct {
	_     struct{} `cbor:",toarray"`
	Owner string
	Days  []DaySpending // newest first
}

// DaySpending is the sum of one day of log time.
type DaySpending struct {
	_           struct{} `cbor:",toarray"`
	StartMillis int64
	budget.Amount
}

// AgentSpending has what one agent has spent.
type AgentSpending struct {
	_        struct{} `cbor:",toarray"`
	Payer    string
	Day      DaySpending       // its part of the payer's sum, on the last day on which it spent
	Sessions []SessionSpending // newest first
}

// SessionSpending is the sum of the sessions whose ids are equal before the first dot. The turns of a conversation have
// such ids.
type SessionSpending struct {
	_  struct{} `cbor:",toarray"`
	ID string
	budget.Amount
}

// addSpent adds data.spent of an accepted transition to the sums of the agent and its owner.
func (m *Machine) addSpent(eval *evaluation) error {
	spent := eval.act.call.Spent
	agent := &eval.sender.Agent
	if spent == (budget.Amount{}) {
		return nil
	}

	today := DaySpending{StartMillis: eval.at.Log - eval.at.Log%module.DayMillis}
	ofOwner := OwnerSpending{Owner: agent.Payer()}
	ofAgent := AgentSpending{}
	ownerKey := stateOwnerSpending.Key(ofOwner.Owner)
	agentKey := stateAgentSpending.Key(agent.ID)
	if _, err := kv.Load(m.scratch, ownerKey, &ofOwner); err != nil {
		return err
	}
	if _, err := kv.Load(m.scratch, agentKey, &ofAgent); err != nil {
		return err
	}

	ofOwner.Days = toFront(ofOwner.Days, today, SpendingDaysKept, func(d DaySpending) bool {
		return d.StartMillis == today.StartMillis
	})
	ofOwner.Days[0].Amount = ofOwner.Days[0].Plus(spent)

	if ofAgent.Payer != ofOwner.Owner || ofAgent.Day.StartMillis != today.StartMillis {
		ofAgent.Payer = ofOwner.Owner
		ofAgent.Day = today
	}

	ofAgent.Day.Amount = ofAgent.Day.Plus(spent)

	// The turns of a conversation share one sum: see [SessionSpending].
	id, _, _ := strings.Cut(eval.act.step.Session, ".")
	hasID := func(s SessionSpending) bool { return s.ID == id }
	ofAgent.Sessions = toFront(ofAgent.Sessions, SessionSpending{ID: id}, SpendingSessionsKept, hasID)

	ofAgent.Sessions[0].Amount = ofAgent.Sessions[0].Plus(spent)
	if err := kv.Save(m.scratch, ownerKey, &ofOwner); err != nil {
		return err
	}
	return kv.Save(m.scratch, agentKey, &ofAgent)
}

// toFront returns a list of at most countMax items that begins with the wanted one. If there is none, it begins with
// first.
func toFront[T any](items []T, first T, countMax int, wanted func(T) bool) []T {
	if i := slices.IndexFunc(items, wanted); i >= 0 {
		first = items[i]
		items = slices.Delete(items, i, i+1)
	}
	return slices.Insert(items[:min(len(items), countMax-1)], 0, first)
}

// Spending lists the sums of the owners whose names come after the given one, sorted by name. It returns at most
// countMax and [PageMax].
func (v *View) Spending(after string, countMax int) ([]OwnerSpending, error) {
	return kv.List[OwnerSpending](v.snap, stateOwnerSpending, stateOwnerSpending.After(after), countMax)
}

// OwnerSpending returns the sums of an owner. They are empty if it has spent nothing.
func (v *View) OwnerSpending(owner string) (OwnerSpending, error) {
	s := OwnerSpending{Owner: owner}
	_, err := kv.Load(v.snap, stateOwnerSpending.Key(owner), &s)
	return s, err
}

// AgentSpending returns the sums of an agent. They are empty if it has spent nothing.
func (v *View) AgentSpending(id string) (s AgentSpending, err error) {
	_, err = kv.Load(v.snap, stateAgentSpending.Key(id), &s)
	return s, err
}
