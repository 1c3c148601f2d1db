package accounting

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/governance/budget"
)

// A gateway reports the usage of a model call in data.spent, and the region adds it up. Gateways enforce the limits.
// The region never denies a step because of its amount, since the response has already been paid for.
//
// There is one record of bounded size for each owner and for each agent, so the totals grow only with the registry.

// Limits of the totals that the state keeps.
const (
	SpendingDaysKept     = 31 // for each owner: the latest days on which it spent
	SpendingSessionsKept = 16 // for each agent: the sessions in which it spent last
)

// OwnerSpending is what all agents of an owner have spent.
type OwnerSpending struct {
	_     struct{} `cbor:",toarray"`
	Owner string
	Days  []DaySpending // latest first
}

// DaySpending is the sum of one day of log time.
type DaySpending struct {
	_           struct{} `cbor:",toarray"`
	StartMillis int64
	budget.Amount
}

// AgentSpending is what one agent has spent.
type AgentSpending struct {
	_        struct{} `cbor:",toarray"`
	Payer    string
	Day      DaySpending       // its part of the payer's sum, on the last day on which it spent
	Sessions []SessionSpending // latest first
}

// SessionSpending is the sum of the sessions whose IDs match up to the first dot. The turns of a conversation have such
// IDs.
type SessionSpending struct {
	_  struct{} `cbor:",toarray"`
	ID string
	budget.Amount
}

// AddSpent adds the tokens and cost of a model call, data.spent of an accepted proof, to the daily total of the agent's
// owner, and to the agent's own totals for the day and the session.
func AddSpent(ex *module.Exec, agent *registry.Agent, sessionID string, spent budget.Amount) error {
	if spent == (budget.Amount{}) {
		return nil
	}

	today := DaySpending{StartMillis: ex.Now.LogMillis - ex.Now.LogMillis%module.DayMillis}
	ofOwner := OwnerSpending{Owner: agent.Payer()}
	ofAgent := AgentSpending{}
	ownerKey := stateOwnerSpending.Key(ofOwner.Owner)
	agentKey := stateAgentSpending.Key(agent.ID)
	if _, err := kv.Load(ex.Tx, ownerKey, &ofOwner); err != nil {
		return err
	}
	if _, err := kv.Load(ex.Tx, agentKey, &ofAgent); err != nil {
		return err
	}

	ofOwner.Days = moveToFront(ofOwner.Days, today, SpendingDaysKept, func(d DaySpending) bool {
		return d.StartMillis == today.StartMillis
	})
	ofOwner.Days[0].Amount = ofOwner.Days[0].Plus(spent)

	// The agent's total is its part of one owner's total for one day, so it restarts if either changes.
	if ofAgent.Payer != ofOwner.Owner || ofAgent.Day.StartMillis != today.StartMillis {
		ofAgent.Payer = ofOwner.Owner
		ofAgent.Day = today
	}

	ofAgent.Day.Amount = ofAgent.Day.Plus(spent)

	// The sessions of one conversation have IDs that match up to the first dot, and share one total.
	id, _, _ := strings.Cut(sessionID, ".")
	hasID := func(s SessionSpending) bool { return s.ID == id }
	ofAgent.Sessions = moveToFront(ofAgent.Sessions, SessionSpending{ID: id}, SpendingSessionsKept, hasID)

	ofAgent.Sessions[0].Amount = ofAgent.Sessions[0].Plus(spent)
	if err := kv.Save(ex.Tx, ownerKey, &ofOwner); err != nil {
		return err
	}
	return kv.Save(ex.Tx, agentKey, &ofAgent)
}

// moveToFront moves the first item that matches to the front of a most-recently-used list, or inserts fallback there if
// none does. It truncates the list to countMax items.
func moveToFront[T any](items []T, fallback T, countMax int, match func(T) bool) []T {
	if i := slices.IndexFunc(items, match); i >= 0 {
		fallback = items[i]
		items = slices.Delete(items, i, i+1)
	}
	return slices.Insert(items[:min(len(items), countMax-1)], 0, fallback)
}
