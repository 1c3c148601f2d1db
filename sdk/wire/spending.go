package wire

import (
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/protocol/outcome"
)

// Spending is one page of model spending, sorted by owner, along with the constitution's limits.
type Spending struct {
	Limits budget.Limits   `json:"limits"`
	Owners []OwnerSpending `json:"owners"`
	Next   string          `json:"next,omitempty"` // `after` value for the next page; "" on the last page
}

// OwnerSpending holds the `data.spent` totals for an owner's agents.
type OwnerSpending struct {
	Owner string        `json:"owner"` // `:self-registered` for all self-registered agents
	Days  []DaySpending `json:"days"`  // last 31 days with spending, latest first
	// Agents lists the agents that match the `agents` parameter and have any spending.
	Agents []AgentSpending `json:"agents,omitempty"`
}

// DaySpending is the total for one UTC day of log time.
type DaySpending struct {
	Day   outcome.Time  `json:"day"` // start of the day
	Spent budget.Amount `json:"spent"`
}

// AgentSpending is an agent's share of its owner's spending.
type AgentSpending struct {
	AgentID  string            `json:"agent_id"`
	Last     DaySpending       `json:"last"`     // latest day with spending
	Sessions []SessionSpending `json:"sessions"` // last 16 sessions with spending, latest first
}

// SessionSpending is the total for sessions whose IDs match up to the first dot, such as the turns of a conversation.
type SessionSpending struct {
	Session string        `json:"session"`
	Spent   budget.Amount `json:"spent"`
}
