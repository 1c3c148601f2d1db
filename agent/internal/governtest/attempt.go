package governtest

import (
	"testing"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
)

// NewAttempt evaluates a tool call and returns its attempt, but neither decides nor stores it. A test forges rows of
// the store from it, as an agent could. The evaluation knows nothing of the conversation's earlier calls and results.
func NewAttempt(t testing.TB, h *Home, call *policy.Call) *record.Attempt {
	t.Helper()
	att, _ := NewInquiry(t, h, call)
	return att
}

// NewInquiry is [NewAttempt] that also returns the attempt's inquiry at the gate of the home's governor.
func NewInquiry(t testing.TB, h *Home, call *policy.Call) (*record.Attempt, *approval.Inquiry) {
	t.Helper()
	active, err := h.Settings.Current()
	noError(t, err)
	rules, err := active.Policy()
	noError(t, err)

	evaluator := policy.NewEvaluator(rules)
	call = evaluator.Declare(call)
	ruled := evaluator.Evaluate(call, FactsOf(h, call))

	review, err := h.Review(t.Context(), call)
	noError(t, err)
	att := review.NewAttempt(ruled, func(line *store.LogLine) { *line = *record.NewToolLine(call, ruled, time.Now()) })
	att.DigestInput()
	return att, review.Inquiry()
}

// FactsOf returns the facts of a call in a conversation without a history.
func FactsOf(h *Home, call *policy.Call) *policy.Facts {
	return &policy.Facts{
		BizraHome: h.Dir,
		Project:   settings.ProjectOf(call.Dir),
		Who:       h.Outbox().Who(h.AgentID(call.Agent)),
		Now:       time.Now(),
	}
}
