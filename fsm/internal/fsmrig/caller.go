package fsmrig

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

// ViolationsToOpenBreaker is the number of consecutive violations that opens the default circuit breaker.
const ViolationsToOpenBreaker = 29

//nolint:gochecknoglobals // constant values
var (
	// CleanReputation is the reputation of an agent without violations.
	CleanReputation = reputation.Clean().Reputation

	// ReportedDenial is data.meta of a step that records a call which the agent's own machine has denied.
	ReportedDenial = map[string]any{"verdict": outcome.VerdictDenied}
)

// Caller is a [Rig] with an agent that makes tool calls in the session "s". Its first accepted call opens the session.
type Caller struct {
	*Rig
	Agent *fsmtest.Sender
	Head  string  // on which the next call builds; "" before the session is open
	SNR   float64 // that its proofs claim
}

// NewCaller returns the unattended agent alice, in a region with [fsmtest.Rules] and the declared tool "refund". When
// the test ends, the store must pass fsck.
func NewCaller(t *testing.T, change ...func(*federation.Document)) *Caller {
	t.Helper()
	change = slices.Insert(change, 0, fsmtest.Rules)
	r := New(t, fsmtest.New(1, 1, append(change, DeclareRefundTool)...))
	t.Cleanup(r.MustPassFsck)
	return &Caller{Rig: r, Agent: r.RegisterAgent("alice"), SNR: 1}
}

// CallProof returns a call of Bash without effects. fields has pairs of names and values to set; nil removes a field.
func (c *Caller) CallProof(fields ...any) *pci.Envelope {
	data := map[string]any{"region": "a", "session": "s", "tool": "Bash", "input": "x"}
	for pair := range slices.Chunk(fields, 2) {
		name := fmt.Sprint(pair[0])
		switch value := pair[1].(type) {
		case nil:
			delete(data, name)
		case effect.Effect:
			data[name] = []any{value.Fields()}
		default:
			data[name] = value
		}
	}

	c.Agent.NowMillis = c.Now
	c.Agent.Follow(c.Fed.Document)
	return c.Agent.Sign(action.SessionTransition, data, cmp.Or(c.Head, c.Agent.Document), ClaimSNR(c.SNR))
}

// Call submits a [Caller.CallProof] with the leader's analysis, and advances Head if the session has moved. Without an
// analysis, the call's input is private.
func (c *Caller) Call(analysis *outcome.Analysis, fields ...any) fsm.Receipt {
	c.T.Helper()
	rec := c.SubmitWithAnalysis(c.CallProof(fields...), analysis)
	c.Head = cmp.Or(rec.Head, c.Head)
	return rec
}

// CallExpect is [Caller.Call], and fails the test unless the receipt has this reason.
func (c *Caller) CallExpect(reason string, analysis *outcome.Analysis, fields ...any) fsm.Receipt {
	c.T.Helper()
	rec := c.Call(analysis, fields...)
	if rec.Reason != reason {
		c.T.Fatalf("a call with %.80v got %v %q, want the reason %q: %s",
			fields, rec.Code, rec.Reason, reason, rec.Message())
	}
	return rec
}

// MustAllow is [Caller.Call] for a step that must be accepted.
func (c *Caller) MustAllow(analysis *outcome.Analysis, fields ...any) fsm.Receipt {
	c.T.Helper()
	return c.CallExpect("", analysis, fields...)
}

// ReportDenials submits records of calls that the agent's own machine has denied. That lowers the agent's reputation
// without relying on any gate.
func (c *Caller) ReportDenials(count int) {
	c.T.Helper()
	for range count {
		c.MustAllow(nil, "to", "suspended", "meta", ReportedDenial)
	}
}

// Approve is [Caller.ApproveTool] for Bash.
func (c *Caller) Approve(effects ...effect.Effect) fsm.Receipt {
	c.T.Helper()
	return c.ApproveTool("Bash", effects...)
}

// ApproveTool submits the operator's single-use approval of the call CallID(1), and returns its receipt. The approval
// is bound to the tool, the effects and the default input of [Caller.CallProof].
func (c *Caller) ApproveTool(tool string, effects ...effect.Effect) fsm.Receipt {
	c.T.Helper()
	data := ApprovalData(c.Agent.AgentID, 1, c.Now+Minute, true)
	data["effects"] = EffectsData(effects)
	data["binding"] = fmt.Sprintf("%x", attachment.Binding(c.CallProof("tool", tool).Payload.Data))
	return c.Submit(c.OperatorProof(action.ApprovalGrant, data))[0]
}
