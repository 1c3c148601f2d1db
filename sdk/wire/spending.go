package wire

import (
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/protocol/outcome"
)

// Spending is one page of what owners have spent on models, sorted by owner, with the limits of the constitution.
type Spending struct {
	Limits budget.Limits   `json:"limits"`
	Owners []OwnerSpending `json:"owners"`
	Next   string          `json:"next,omitempty"` // the `after` of the next page; "" on the last
}

// OwnerSpending has the sums of `data.spent` of an owner's agents.
type OwnerSpending struct {
	Owner string        `json:"owner"` // `:self-registered` for all agents that registered themselves
	Days  []DaySpending `json:"days"`  // the last 31 days on which it spent, newest first
	// only those that the parameter `agents` selects, and that have spent
	Agents []AgentSpending `json:"agents,omitempty"`
}

// DaySpending is the sum of one day of log time, in UTC.
type DaySpending struct {
	Day   outcome.Time  `json:"day"` // its beginning
	Spent budget.Amount `json:"spent"`
}

// AgentSpending is an agent's part of its owner's sums.
type AgentSpending struct {
	AgentID  string            `json:"agent_id"`
	Last     DaySpending       `json:"last"`     // the last day on which it spent
	Sessions []SessionSpending `json:"sessions"` // the 16 in which it spent last, newest first
}

// SessionSpending is the sum of the sessions whose ids are equal before the first dot, such as the turns of a
// conversation.
type SessionSpending struct {
	Session string        `json:"session"`
	Spent   budget.Amount `json:"spent"`
}
