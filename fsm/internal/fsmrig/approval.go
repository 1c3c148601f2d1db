package fsmrig

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

// CallID returns a dummy call ID for a number below 256.
func CallID(n int) string { return strings.Repeat(fmt.Sprintf("%02x", n), 32) }

// ApprovalData returns payload.data of an approval.grant for the call [CallID] with the effect [DiscardsEdits].
func ApprovalData(agent string, call int, until int64, once bool) map[string]any {
	return map[string]any{
		"region":   "a",
		"agent_id": agent,
		"call":     CallID(call),
		"effects":  EffectsData([]effect.Effect{DiscardsEdits}),
		"until":    until,
		"once":     once,
	}
}

// StandingApprovalData returns payload.data of an approval.grant that covers all calls for which one rule requires
// approval.
func StandingApprovalData(agent string, call int, rule string) map[string]any {
	return map[string]any{"region": "a", "agent_id": agent, "call": CallID(call), "rule": rule}
}

// DiscardEditsProof returns a tool call with the effect [DiscardsEdits], which requires approval under [fsmtest.Rules].
// approval is the call ID of the approval that it uses, or "" for none.
func DiscardEditsProof(a *fsmtest.Sender, session, head, approval string) *pci.Envelope {
	more := []any{}
	if approval != "" {
		more = append(more, "approval", approval)
	}
	return a.Sign("session.transition", CallData(session, []effect.Effect{DiscardsEdits}, more...), head)
}

// RefundRig is an [AccessRig] for approval requests. Its agent "pods" has the instances "one" and "two", which make
// refunds. Each amount has its own call ID. The approvers are "boss", who has the agent's owner, "fay" and "lea". All
// three are in the team finance, and lea is also in legal.
type RefundRig struct{ *AccessRig }

// NewRefundRig returns a rig whose constitution has these rules, in YAML, and unlimited quotas.
func NewRefundRig(t *testing.T, rules string, changes ...func(*federation.Document)) RefundRig {
	t.Helper()
	changes = append([]func(*federation.Document){WithRules(rules), fsmtest.Unlimited}, changes...)
	r := RefundRig{NewAccessRig(t, changes...)}
	r.JoinInstances("one", "two")
	r.RegisterApprover("boss", "pods", "finance")
	r.RegisterApprover("fay", "fay", "finance")
	r.RegisterApprover("lea", "lea", "finance", "legal")
	return r
}

// RegisterApprover submits the registration of an approver. Its ID is also the label of its key.
func (r RefundRig) RegisterApprover(id, owner string, teams ...any) {
	r.MustAccept(r.OperatorProofBy(action.AgentRegister, RegionData("agent_id", id, "agent_type", "PAT", "owner", owner,
		"approver", true, "teams", teams, "public_key", fmt.Sprintf("%x", fsmtest.Key(id).Public()))))
}

// RefundCallID returns the call ID of the refund of an amount.
func RefundCallID(amount int64) [32]byte { return AttachmentSum(fmt.Sprint("refund ", amount)) }

// RefundRequestData returns data.request for the refund of an amount.
func RefundRequestData(amount int64) map[string]any {
	return attachment.Digest{SHA256: RefundCallID(amount), Length: 9}.Fields()
}

// RequestProof is [AccessRig.RefundProof] for a refund that requests approval.
func (r RefundRig) RequestProof(instance string, amount int64) *pci.Envelope {
	return r.RefundProof(instance, amount, "request", RefundRequestData(amount))
}

// ApprovedRefundProof is [AccessRig.RefundProof] for a refund that uses the approval of its amount.
func (r RefundRig) ApprovedRefundProof(instance string, amount int64) *pci.Envelope {
	return r.RefundProof(instance, amount, "approval", fmt.Sprintf("%x", RefundCallID(amount)))
}

// RequestApproval submits a refund with which instance "one" requests approval, and returns the pending request.
func (r RefundRig) RequestApproval(amount int64) *approvals.Request {
	r.T.Helper()
	r.MustDeny(r.RequestProof("one", amount), outcome.ReasonApprovalNeeded)
	return r.WantRequestState(amount, outcome.RequestPending)
}

// WantRequestState checks the state of a refund's request as instance "two" sees it, and returns the request. If want
// is "", there must be no request.
func (r RefundRig) WantRequestState(amount int64, want outcome.RequestState) *approvals.Request {
	r.T.Helper()
	got, err := r.View().Approvals().Request(r.AgentByLabel("two").ID, RefundCallID(amount), r.Now)
	if want == "" && errors.Is(err, fsm.ErrNotFound) {
		return nil
	}
	if err != nil || got.State != want {
		r.T.Fatalf("the refund of %d has the request %+v, %v; want the state %q", amount, got, err, want)
	}
	return got
}

// ListRequests returns all pages of the requests that match a filter.
func (r RefundRig) ListRequests(filter approvals.RequestFilter) (all []approvals.Request) {
	r.T.Helper()
	for {
		page, next, err := r.View().Approvals().Requests(filter, r.Now, 50)
		if err != nil {
			r.T.Fatal(err)
		}
		all = append(all, page...)
		if next == "" {
			return all
		}
		filter.After = next
	}
}

// ProofBy returns a proof of the named action, signed by [FirstOperator] or by the registered agent with the key of a
// label.
func (r RefundRig) ProofBy(label, name string, data map[string]any) *pci.Envelope {
	if label == FirstOperator {
		return r.OperatorProofBy(name, data)
	}
	sender := r.Fed.Agent(r.AgentByLabel(label).ID, r.Now)
	sender.Key = fsmtest.Key(label)
	return sender.Sign(name, data, "", r.RefreshDraft)
}

// ApproveProof returns the approval.grant for a request. The approval is single-use and valid for an hour, unless the
// pairs of field names and values in more override "once" or "until".
func (r RefundRig) ApproveProof(label string, request *approvals.Request, more ...any) *pci.Envelope {
	terms := []any{"effects", EffectsData(request.Effects), "until", r.Now + 60*Minute, "once", true}
	return r.ProofBy(label, action.ApprovalGrant, decisionData(request, append(terms, more...)...))
}

// EndApprovalProof returns the approval.end with which an approver rejects a request, or the agent withdraws it.
func (r RefundRig) EndApprovalProof(label string, request *approvals.Request) *pci.Envelope {
	return r.ProofBy(label, action.ApprovalEnd, decisionData(request, "reason", "no such order"))
}

// decisionData returns payload.data of a decision about a request.
func decisionData(request *approvals.Request, more ...any) map[string]any {
	pairs := []any{"agent_id", request.Agent.ID, "call", fmt.Sprintf("%x", request.Call), "request", request.Entry}
	return RegionData(append(pairs, more...)...)
}
