package fsm_test

import (
	"bytes"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

func TestDenialLimit_ResetsEachMinute(t *testing.T) {
	r := New(t, fsmtest.New(1, 1, func(d *federation.Document) { d.Constitution.Limits.RefusalsPerMinute = 1 }))
	alice := r.RegisterAgent("alice")
	oldPolicy := func(d *pci.Draft) { d.PolicyHash = "old" }
	for range 2 {
		r.SubmitExpect(pci.RejectPolicyMismatch, alice.Sign(action.SessionOpen, OpenData("s"), "", oldPolicy))
		r.SubmitExpect(pci.RejectRateLimited, alice.Sign(action.SessionOpen, OpenData("s"), "", oldPolicy))
		r.Now += Minute
	}
}

func TestApplyProof_DeniedUnknownAgentLeavesNoRecords(t *testing.T) {
	r := New(t, fsmtest.New(1, 1, WithRules(FinanceApproverRule), fsmtest.OpenRegistration))
	proof := r.Fed.Agent("new", r.Now).Sign(action.MemoryStore, MemoryData("person", "x"), "")
	if rec := r.MustDeny(proof, outcome.ReasonApprovalNeeded); rec.Agent != nil {
		t.Errorf("the denial has the agent status %+v, want none", rec.Agent)
	}

	for _, prefix := range []string{"Sagent/", "Sconduct/", "Srequest/"} {
		if got := len(r.Records(prefix)); got != 0 {
			t.Errorf("the denial left %d records under %s, want none", got, prefix)
		}
	}
}

func TestRequest_DoesNotLiftDenyRule(t *testing.T) {
	r := NewAccessRig(t, WithRules(DenyMailRule))
	r.JoinInstances("one")
	r.MustDeny(r.CallProof("one", "mail", "request", RefundRequestData(1)), ReasonRuleDenies)
}

func TestRuleLimit_UnreadableCountStopsMachine(t *testing.T) {
	r := &AccessRig{Rig: New(t, fsmtest.New(1, 1, WithRules(RefundLimitRule)))}
	r.JoinInstances("one")
	r.MustAccept(r.RefundProof("one", 500))
	command := fsm.EncodeProofs(r.Now, [][]byte{r.RefundProof("one", 1).Canonical()})

	tallies := r.Records("Scounted/")
	tallies[0].Value = []byte{0xff}
	if err := r.Store.Commit(tallies); err != nil {
		t.Fatal(err)
	}
	r.OpenMachine()

	if got, err := r.Machine.Apply([]fsm.Command{{Index: r.Index + 1, Term: 1, Data: command}}); err == nil {
		t.Errorf("a refund with a damaged tally got %+v, want an error", got)
	}
}

func TestEvaluateStep_PredictsDenials(t *testing.T) {
	const notJudged = "effects-not-judged"
	con := fsmtest.Constitution("version: 4\nrules:\n" + RefundLimitRule)
	amounts := func(n int64) map[string]any { return map[string]any{"amount": n * effect.AmountUnit} }

	for name, c := range map[string]struct {
		data   map[string]any
		reason string
	}{
		"at the limit":                  {fsmtest.Transition("s", "computing", "tool", "refund", "amounts", amounts(500)), ""},
		"above the limit":               {fsmtest.Transition("s", "computing", "tool", "refund", "amounts", amounts(501)), ReasonRuleDenies},
		"no amount":                     {fsmtest.Transition("s", "computing", "tool", "refund"), ReasonRuleDenies},
		"a request":                     {fsmtest.Transition("s", "computing", "request", RefundRequestData(1)), outcome.ReasonApprovalNeeded},
		"an unknown approval":           {fsmtest.Transition("s", "computing", "approval", CallID(1)), outcome.ReasonApprovalNeeded},
		"denied, with a request":        {fsmtest.Transition("s", "computing", "tool", "refund", "request", RefundRequestData(1)), ReasonRuleDenies},
		"denied, with an approval":      {fsmtest.Transition("s", "computing", "tool", "refund", "approval", CallID(1)), ReasonRuleDenies},
		"suspended, with a request":     {fsmtest.Transition("s", "suspended", "request", RefundRequestData(1)), ""},
		"suspended, with an approval":   {fsmtest.Transition("s", "suspended", "approval", CallID(1)), ""},
		"a tool outside computing":      {fsmtest.Transition("s", "active", "tool", "refund"), notJudged},
		"an amount outside computing":   {fsmtest.Transition("s", "active", "amounts", amounts(1)), notJudged},
		"a request outside computing":   {fsmtest.Transition("s", "active", "request", RefundRequestData(1)), notJudged},
		"an approval outside computing": {fsmtest.Transition("s", "active", "approval", CallID(1)), notJudged},
	} {
		data, err := pci.FromGo(c.data)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := fsm.EvaluateStep(toolcall.Context{Policy: con.Policy(nil), ClaimedSNR: 1}, data); err != nil || got.Reason != c.reason {
			t.Errorf("%s: got the reason %q, %v; want %q", name, got.Reason, err, c.reason)
		}
	}
}

func TestRegionRules_ParseAcceptsOnlySignedRulesOfRegion(t *testing.T) {
	r := NewAccessRig(t)
	signed := r.SetRulesProof(DenyMailRule).Canonical()
	for name, c := range map[string]struct {
		proof  []byte
		region string
		valid  bool
	}{
		"as signed":      {signed, "a", true},
		"truncated":      {signed[:len(signed)/2], "a", false},
		"a changed rule": {bytes.ReplaceAll(signed, []byte("mail"), []byte("fail")), "a", false},
		"another region": {signed, "b", false},
		"another action": {r.OperatorProofBy(action.AgentRevoke, RegionData("agent_id", "x")).Canonical(), "a", false},
	} {
		if _, err := entry.ParseRegionRules(c.proof, c.region); (err == nil) != c.valid {
			t.Errorf("%s: got the error %v, want valid: %t", name, err, c.valid)
		}
	}
}

func TestRegionRules_AreOrderedByDocumentThenTime(t *testing.T) {
	r := NewAccessRig(t)
	r.MustAccept(r.SetRulesProof(DenyMailRule))
	oldDocument := r.OperatorProofBy(action.RegionRules, r.RegionRulesData("  []"))

	r.Adopt(r.Fed.Next(func(*federation.Document) {}))
	r.MustDeny(oldDocument, "rules-changed")
	r.MustAccept(r.OperatorProofBy(action.RegionRules, r.RegionRulesData("  []"))) // with the timestamp of the first rules
}
