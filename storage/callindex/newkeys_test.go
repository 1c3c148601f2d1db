package callindex_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// pods is a region with an invitation for agents, whose calls require approval.
type pods struct {
	*testregion.Region

	t        *testing.T
	operator *fsmtest.Sender
	calls    int
}

func newPods(t *testing.T) *pods {
	rules := fsmtest.Constitution("version: 4\nrules:\n- {name: payments, ask: {tool: [refund, pay]}}").Rules
	fed := fsmtest.New(4, 1, fsmtest.Lenient, func(d *federation.Document) { d.Constitution.Rules = rules })
	p := &pods{Region: testregion.New(t, fed, "a"), t: t, operator: fed.Operator("a", testregion.Start)}

	invite := grant.Invite{Name: "pods", Role: grant.Agent, Reusable: true, Key: fsmtest.Key("line").Public()}
	p.Accept(p.operator.Sign(action.AccessInvite, invite.Data(p.Document(), "a"), ""))
	return p
}

// join adds an instance.
func (p *pods) join(label string) *fsmtest.Sender {
	line, key := fsmtest.Key("line"), fsmtest.Key(label)
	invitee := grant.Invitee{Role: grant.Agent, Key: key, Label: label}
	draft := check.Must(grant.JoinDraft(p.Document(), "a", line.Public(), invitee))
	draft.Timestamp = time.UnixMilli(p.Now)
	draft.Nonce = fsmtest.Key("nonce of " + label).Seed()
	p.Accept(check.Must(pci.Sign(draft, line)))

	instance := p.Fed.Agent(check.Must(p.View().Registry().AgentByKey(key.Public())).ID, p.Now)
	instance.Key = key
	return instance
}

// run asks for approval under a new ID, gets it, and returns the entry of the call.
func (p *pods) run(instance *fsmtest.Sender, tool string) int64 {
	p.t.Helper()
	p.calls++
	instance.Follow(p.Document())
	pays := []any{map[string]any{"does": "send", "what": "money", "where": "remote"}}

	id, asked := p.Ask(instance, tool, fmt.Sprint("call ", p.calls), "effects", pays)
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

// expect checks the entry that an approver is warned of if an instance asks. 0 means no warning.
func (p *pods) expect(when string, instance *fsmtest.Sender, tool string, want int64) {
	p.t.Helper()
	index := check.Must(callindex.OpenInMemory(p.t.Context()))
	defer index.Close()
	check.NoError(p.t, index.Load(p.t.Context(), p.Machine, time.UnixMilli(p.Now), func(int64) {}))

	view := p.View()
	agent := check.Must(view.Registry().Agent(instance.AgentID))
	got := check.Must(check.Must(index.LastKeyChange(view)).Uncompared(p.t.Context(), agent, tool))

	isWarned := got != nil && got.Unknown && got.At != "" && got.Entry == want
	if (want == 0 && got != nil) || (want != 0 && !isWarned) {
		p.t.Errorf("%s, the approver is told %+v, want entry %d", when, got, want)
	}
}

func TestCallsFromBeforeNewKeysCannotBeCompared(t *testing.T) {
	p := newPods(t)
	old := p.join("old")
	before := p.run(old, "refund")
	p.expect("without a change", old, "refund", 0)

	p.AdoptNewKeys("b")
	p.expect("after a change in another region", p.join("second"), "refund", 0)

	p.AdoptNewKeys("a")
	fresh := p.join("fresh")
	p.expect("after the change", fresh, "refund", before)
	p.expect("for a tool that never ran", fresh, "pay", 0)

	paid := p.run(fresh, "pay")
	p.expect("between new instances", p.join("latest"), "pay", 0)
	p.expect("if an old instance asks", old, "pay", paid)

	late := p.run(old, "pay")
	p.run(fresh, "pay")
	p.expect("after a later call of an old instance", fresh, "pay", late)
}
