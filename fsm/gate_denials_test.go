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

func TestTheLimitOfDenialsResetsEachMinute(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 1, func(d *federation.Document) { d.Constitution.Limits.RefusalsPerMinute = 1 }))
	alice := r.registered("alice")
	oldPolicy := func(d *pci.Draft) { d.PolicyHash = "old" }
	for range 2 {
		r.want(pci.RejectPolicyMismatch, alice.Sign(action.SessionOpen, open("s"), "", oldPolicy))
		r.want(pci.RejectRateLimited, alice.Sign(action.SessionOpen, open("s"), "", oldPolicy))
		r.now += minute
	}
}

func TestADeniedNewcomerLeavesNoAgentRecords(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 1, withLayer(byFinance), fsmtest.OpenRegistration))
	proof := r.fed.Agent("new", r.now).Sign(action.MemoryStore, note("person", "x"), "")
	if rec := r.refuses(proof, outcome.ReasonApprovalNeeded); rec.Agent != nil {
		t.Errorf("the denial has the agent status %+v, want none", rec.Agent)
	}

	for _, prefix := range []string{"Sagent/", "Sconduct/", "Srequest/"} {
		if got := len(r.records(prefix)); got != 0 {
			t.Errorf("the denial left %d records under %s, want none", got, prefix)
		}
	}
}

func TestADeniedCallCannotRequestApproval(t *testing.T) {
	h := newGatehouse(t, withLayer(noMail))
	h.replicas("one")
	h.refuses(h.calls("one", "mail", "request", requestOf(1)), ruleDenies)
}

func TestAnUnreadableTallyStopsTheMachine(t *testing.T) {
	h := &gatehouse{rig: newRig(t, fsmtest.New(1, 1, withLayer(refundsLimit)))}
	h.replicas("one")
	h.accepted(h.refunds("one", 500))
	command := fsm.EncodeProofs(h.now, [][]byte{h.refunds("one", 1).Canonical()})

	tallies := h.records("Scounted/")
	tallies[0].Value = []byte{0xff}
	if err := h.st.Commit(tallies); err != nil {
		t.Fatal(err)
	}
	h.open()

	if got, err := h.m.Apply([]fsm.Command{{Index: h.index + 1, Term: 1, Data: command}}); err == nil {
		t.Errorf("a refund with a damaged tally got %+v, want an error", got)
	}
}

func TestEvaluateStepPredictsDenials(t *testing.T) {
	const notJudged = "effects-not-judged"
	con := fsmtest.Constitution("version: 4\nrules:\n" + refundsLimit)
	amounts := func(n int64) map[string]any { return map[string]any{"amount": n * effect.AmountUnit} }

	for name, c := range map[string]struct {
		data   map[string]any
		reason string
	}{
		"at the limit":                  {to("s", "computing", "tool", "refund", "amounts", amounts(500)), ""},
		"above the limit":               {to("s", "computing", "tool", "refund", "amounts", amounts(501)), ruleDenies},
		"no amount":                     {to("s", "computing", "tool", "refund"), ruleDenies},
		"a request":                     {to("s", "computing", "request", requestOf(1)), outcome.ReasonApprovalNeeded},
		"an unknown approval":           {to("s", "computing", "approval", callID(1)), outcome.ReasonApprovalNeeded},
		"denied, with a request":        {to("s", "computing", "tool", "refund", "request", requestOf(1)), ruleDenies},
		"denied, with an approval":      {to("s", "computing", "tool", "refund", "approval", callID(1)), ruleDenies},
		"suspended, with a request":     {to("s", "suspended", "request", requestOf(1)), ""},
		"suspended, with an approval":   {to("s", "suspended", "approval", callID(1)), ""},
		"a tool outside computing":      {to("s", "active", "tool", "refund"), notJudged},
		"an amount outside computing":   {to("s", "active", "amounts", amounts(1)), notJudged},
		"a request outside computing":   {to("s", "active", "request", requestOf(1)), notJudged},
		"an approval outside computing": {to("s", "active", "approval", callID(1)), notJudged},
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

func TestParseRegionRulesAcceptsOnlyTheRegionsSignedRules(t *testing.T) {
	h := newGatehouse(t)
	signed := h.setsRules(noMail).Canonical()
	for name, c := range map[string]struct {
		proof  []byte
		region string
		valid  bool
	}{
		"as signed":      {signed, "a", true},
		"truncated":      {signed[:len(signed)/2], "a", false},
		"a changed rule": {bytes.ReplaceAll(signed, []byte("mail"), []byte("fail")), "a", false},
		"another region": {signed, "b", false},
		"another action": {h.operates(action.AgentRevoke, inMarket("agent_id", "x")).Canonical(), "a", false},
	} {
		if _, err := entry.ParseRegionRules(c.proof, c.region); (err == nil) != c.valid {
			t.Errorf("%s: got the error %v, want valid: %t", name, err, c.valid)
		}
	}
}

func TestRegionRulesAreOrderedByDocumentAndThenByTime(t *testing.T) {
	h := newGatehouse(t)
	h.accepted(h.setsRules(noMail))
	oldDocument := h.operates(action.RegionRules, h.layerData("  []"))

	h.adopt(h.fed.Next(func(*federation.Document) {}))
	h.refuses(oldDocument, "rules-changed")
	h.accepted(h.operates(action.RegionRules, h.layerData("  []"))) // with the timestamp of the first rules
}
