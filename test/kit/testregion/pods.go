package testregion

import (
	"fmt"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

// Pods is region "a" of four, with a reusable invitation for agents. The tools refund and pay require approval.
type Pods struct {
	*Region

	operator *fsmtest.Sender
	calls    int
}

// NewPods returns a region whose genesis entry has the given time.
func NewPods(t testing.TB, nowMillis int64) *Pods {
	t.Helper()
	rules := fsmtest.Constitution("version: 1\nrules:\n- {name: payments, ask: {tool: [refund, pay]}}").Rules
	fed := fsmtest.New(4, 1, fsmtest.Lenient, func(d *federation.Document) { d.Constitution.Rules = rules })
	p := &Pods{Region: NewAt(t, fed, "a", nowMillis), operator: fed.Operator("a", nowMillis)}

	invite := grant.Invite{Name: "pods", Role: grant.Agent, Reusable: true, Key: fsmtest.Key("line").Public()}
	p.Accept(p.operator.Sign(action.AccessInvite, invite.Data(p.Document(), "a"), ""))
	return p
}

// Join adds an instance of the agent through the invitation.
func (p *Pods) Join(label string) *fsmtest.Sender {
	p.t.Helper()
	line, key := fsmtest.Key("line"), fsmtest.Key(label)
	draft, err := grant.JoinDraft(p.Document(), "a", line.Public(),
		grant.Invitee{Role: grant.Agent, Key: key, Label: label})
	must(p.t, err)
	draft.Timestamp = time.UnixMilli(p.Now)
	draft.Nonce = fsmtest.Key("nonce of " + label).Seed()

	proof, err := pci.Sign(draft, line)
	must(p.t, err)
	p.Accept(proof)

	agent, err := p.View().Registry().AgentByKey(key.Public())
	must(p.t, err)
	instance := p.Fed.Agent(agent.ID, p.Now)
	instance.Key = key
	return instance
}

// RunApproved requests approval under a new ID, grants it, and makes the call. It returns the call's entry.
func (p *Pods) RunApproved(instance *fsmtest.Sender, tool string) int64 {
	p.t.Helper()
	p.calls++
	instance.Follow(p.Document())
	pays := []any{map[string]any{"does": "send", "what": "money", "where": "remote"}}

	id, asked := p.CallWithApprovalRequest(instance, tool, fmt.Sprint("call ", p.calls), "effects", pays)
	p.Accept(p.operator.Sign(action.ApprovalGrant, map[string]any{
		"region": "a", "agent_id": instance.AgentID, "call": id, "request": asked.Index, "binding": p.Binding(tool),
		"effects": pays, "until": p.Now + 1000, "once": true,
	}, ""))

	ran := p.Call(instance, tool, "effects", pays, "approval", id)
	if !ran.Accepted() {
		p.t.Fatalf("the approved call was denied: %s", ran.Message())
	}
	return ran.Index
}
