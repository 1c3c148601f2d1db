package fsm_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
)

// Operator signs with a nonce for each call, whatever the rig did before.
type Operator struct {
	*fsmtest.Sender
	rig *Rig
}

func (r *Rig) Operator() Operator { return Operator{r.Fed.Operator("a", r.Now), r} }

func HexKey(label string) string { return fmt.Sprintf("%x", fsmtest.Key(label).Public()) }

func RegisterData(id, key, owner string) map[string]any {
	return map[string]any{"region": "a", "agent_id": id, "agent_type": "PAT", "public_key": key, "owner": owner}
}

func (o Operator) SignAndSubmit(code pci.Code, action string, data map[string]any) fsm.Receipt {
	o.rig.T.Helper()
	return o.rig.SubmitExpect(code, o.Sign(action, data, ""))
}

func WantReason(t *testing.T, rec fsm.Receipt, reason string) {
	t.Helper()
	if rec.Reason != reason || !rec.HasEntry || rec.Message() == "" || strings.Contains(rec.Message(), reason) {
		t.Fatalf("receipt %+v (%s), want the reason %s in an entry, and a sentence for people",
			rec, rec.Message(), reason)
	}
}

func TestAgent_RegisterAndRevoke(t *testing.T) {
	r := New(t, fsmtest.New(2, 3))
	op := r.Operator()
	op.SignAndSubmit(pci.Success, "agent.register", RegisterData("x", HexKey("agent-x"), "acme"))
	WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "agent.register", RegisterData("x", HexKey("other"), "acme")), "agent-exists")
	for name, key := range map[string]string{
		"an agent":              HexKey("agent-x"),
		"an operator":           HexKey("a-operator"),
		"an operator elsewhere": HexKey("b-operator"),
		"a region":              HexKey("b-log"),
		"a node":                HexKey("a-2"),
	} {
		if rec := op.SignAndSubmit(pci.RejectInvariantFailed, "agent.register", RegisterData("y", key, "acme")); rec.Reason != "key-taken" {
			t.Errorf("the key of %s can be registered: %+v", name, rec)
		}
	}

	x := r.Fed.Agent("x", r.Now)
	head := r.SubmitExpect(pci.Success, x.Sign("session.open", OpenData("s"), "")).Head
	WantReason(t, r.SubmitExpect(pci.RejectRoleViolation, x.Sign("agent.revoke", map[string]any{"region": "a", "agent_id": "x"}, "")), "operators-only")
	WantReason(t, r.SubmitExpect(pci.RejectRoleViolation, x.Sign("session.open", OpenData("t"), "", func(d *pci.Draft) { d.AgentType = "SAT" })), "agent-type-differs")
	op.SignAndSubmit(pci.Success, "agent.revoke", map[string]any{"region": "a", "agent_id": "x", "reason": "key lost"})
	if rec := r.SubmitExpect(pci.RejectRoleViolation, x.Sign("session.transition", fsmtest.Transition("s", "active"), head)); rec.HasEntry {
		t.Error("a revoked agent's proof made an entry")
	}

	WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "agent.revoke", map[string]any{"region": "a", "agent_id": "x"}), "agent-revoked")
	WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "agent.revoke", map[string]any{"region": "a", "agent_id": "nobody"}), "agent-unknown")
	WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "agent.register", RegisterData("x", HexKey("new"), "evil corp")), "owner-differs")
	WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "agent.register", RegisterData("x", HexKey("agent-x"), "acme")), "key-taken")
	op.SignAndSubmit(pci.Success, "agent.register", RegisterData("x", HexKey("agent-x2"), "acme"))
	x.Key = fsmtest.Key("agent-x2")
	r.SubmitExpect(pci.Success, x.Sign("session.transition", fsmtest.Transition("s", "active"), head)) // the id goes on under its new key
	v := r.View()
	if a, err := v.Registry().AgentByKey(x.Key.Public()); err != nil || a.ID != "x" || a.RevokedMillis != 0 {
		t.Errorf("agent by key: %+v, %v", a, err)
	}
	if _, err := v.Registry().AgentByKey([32]byte{1}); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("agent by an unknown key: %v", err)
	}
}

func TestSelfRegistration(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.OpenRegistration))
	x := r.Fed.Agent("x", r.Now)
	r.SubmitExpect(pci.RejectIhsanBelowMin, x.Sign("session.open", OpenData("s"), "", func(d *pci.Draft) { d.IhsanScore = 0.1 }))
	if agents, err := r.View().Registry().Agents("", 10); err != nil || len(agents) != 0 {
		t.Fatalf("a refused proof registered %v (%v)", agents, err)
	}

	r.SubmitExpect(pci.Success, x.Sign("session.open", OpenData("s"), ""))
	if agents, err := r.View().Registry().Agents("", 10); err != nil || len(agents) != 1 || agents[0].ID != "x" {
		t.Fatalf("registered: %v (%v)", agents, err)
	}

	thief := r.Fed.Agent("x", r.Now)
	thief.Key = fsmtest.Key("thief")
	if rec := r.SubmitExpect(pci.RejectRoleViolation, thief.Sign("session.open", OpenData("t"), "")); rec.HasEntry {
		t.Error("another key took over an agent's id")
	}

	twice := r.Fed.Agent("y", r.Now)
	twice.Key = x.Key
	if rec := r.SubmitExpect(pci.RejectRoleViolation, twice.Sign("session.open", OpenData("t"), "", func(d *pci.Draft) {
		d.Nonce = [32]byte{
			5,
		}
	})); rec.HasEntry {
		t.Error("one key registered two agents")
	}
}

func voterData(op, node string, more ...string) map[string]any {
	d := map[string]any{"region": "a", "op": op, "node": HexKey(node)}
	if op == "add" || op == "replace" {
		d["name"] = node
		d["addresses"] = []any{"/ip4/127.0.0.1/tcp/4001"}
	}
	if len(more) > 0 {
		d["replaces"] = HexKey(more[0])
	}
	return d
}

func TestVoters(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	op := r.Operator()
	names := func() (list []string) {
		vs, err := r.View().Voters()
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range vs {
			list = append(list, v.Name)
		}
		return list
	}

	WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "region.voter", voterData("add", "a-1")), "voter-exists")
	WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "region.voter", voterData("add", "a-operator")), "key-taken")
	WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "region.voter", voterData("remove", "n1")), "voter-unknown")
	WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "region.voter", voterData("transfer", "n1")), "voter-unknown")
	op.SignAndSubmit(pci.Success, "region.voter", voterData("replace", "n1", "a-2"))
	if got := fmt.Sprint(names()); got != "[a-1 a-3 n1]" {
		t.Fatalf("after replacing a-2: %s", got)
	}

	WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "region.voter", voterData("add", "a-2")), "voter-id-spent")
	WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "region.voter", voterData("replace", "a-2", "a-3")), "voter-id-spent")
	if got := fmt.Sprint(names()); got != "[a-1 a-3 n1]" {
		t.Fatalf("a refused replacement removed a voter: %s", got)
	}

	op.SignAndSubmit(pci.Success, "region.voter", voterData("add", "n2"))
	op.SignAndSubmit(pci.Success, "region.voter", voterData("add", "n3"))
	WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "region.voter", voterData("add", "n4")), "too-many-voters")
	op.SignAndSubmit(pci.Success, "region.voter", voterData("transfer", "n3"))
	for _, n := range []string{"n1", "n2", "n3", "a-1"} {
		op.SignAndSubmit(pci.Success, "region.voter", voterData("remove", n))
	}
	WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "region.voter", voterData("remove", "a-3")), "last-voter")
}

func FuzzParseEntry(f *testing.F) {
	fed := fsmtest.New(1, 1)
	e := entry.Entry{
		Kind:    entry.KindGenesis,
		Region:  "a",
		Outcome: entry.Outcome{Document: 1, DocumentDigest: strings.Repeat("0", 64), StateVersion: 1},
	}
	f.Add(e.AppendCanonical(nil))
	e = entry.Entry{
		Kind:       entry.KindVersion,
		Region:     "a",
		Index:      6,
		TimeMillis: Start,
		Outcome:    entry.Outcome{Program: "1.0.0 \"é\"", StateVersion: 5},
	}
	f.Add(e.AppendCanonical(nil))
	e = entry.Entry{
		Kind:       entry.KindProof,
		Region:     "a",
		Index:      7,
		TimeMillis: Start,
		Envelope:   fed.Agent("x", Start).Sign("session.open", OpenData("s"), ""),
	}
	f.Add(e.AppendCanonical(nil))
	e.Outcome.Proof = outcome.Proof{Code: pci.RejectFateViolation, Reason: "fate-below-min", Details: outcome.Details{
		Session: "s", NTU: &ntu.State{Belief: 0.5, Entropy: 1, Potential: 0},
		From: "active", Added: []effect.Effect{DeletesHome},
		Fate: fate.Evaluate(&fate.Facts{ClaimedSNR: 1, MeasuredSNR: 0.5}, 0.95),
		Ruling: &outcome.RuleDecision{
			Rule:     "r",
			Verdict:  effect.Ask,
			Effect:   effect.Effect{Does: "delete", What: "files", Where: "home", Lost: true, Labels: "l"},
			Approval: outcome.ApprovalSigned,
			Approver: "öp",
		},
		Budget: &outcome.Budget{Tier: budget.Nano, Calls: 1, Limit: 7},
		Agent:  &outcome.AgentStatus{Owner: "ö", Reputation: 0.4, Breaker: outcome.BreakerOpen, Closes: outcome.Time(Start)},
	}}
	f.Add(e.AppendCanonical(nil))
	e.Analysis = &outcome.Analysis{
		Guard: "1", Effects: []effect.Effect{DeletesHome}, DryRun: true, ReadOnly: true, Gap: outcome.GapDirectories,
		Amounts: []outcome.Amount{{Argument: "😀", Millionths: -1}}, Cleared: []string{"a"}, Held: []string{"b"},
	}
	f.Add(e.AppendCanonical(nil))
	e = entry.Entry{
		Kind:       entry.KindEpoch,
		Region:     "a",
		Index:      9,
		TimeMillis: Start,
		Outcome:    entry.Outcome{Epoch: &outcome.Epoch{Number: 3, Epochs: 2, GiniAfter: 350_000, Freed: 5}},
	}
	f.Add(e.AppendCanonical(nil))
	e = entry.Entry{Kind: entry.KindProof, Region: "a", AheadMillis: 1}
	e.Envelope = fed.Agent("x", Start).Sign(action.SessionTransition, map[string]any{"envelope": nil}, "")
	f.Add(e.AppendCanonical(nil))
	license := int64(4)
	e = entry.Entry{
		Kind:       entry.KindProof,
		Region:     "a",
		Index:      10,
		TimeMillis: Start,
		Envelope:   fed.Agent("x", Start).Sign("market.release", RegionData("license", 4), ""),
	}
	for _, e.Outcome.Proof = range []outcome.Proof{
		{
			Details: outcome.Details{
				Market: &outcome.Trade{License: &license, Paid: 1, Tax: 2, Lapsed: []int64{5}, Revoked: []int64{6, 7}},
			},
		},
		{Details: outcome.Details{Market: &outcome.Trade{}}},
		{
			Code:   pci.RejectADLInvalidTx,
			Reason: "unlicensed",
			Details: outcome.Details{
				Unlicensed: &outcome.Unlicensed{Owner: "öwner", Resource: market.GPU, Asked: 2, Held: 1},
			},
		},
	} {
		f.Add(e.AppendCanonical(nil))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		e, err := entry.Parse(b)
		if err == nil && string(e.AppendCanonical(nil)) != string(b) {
			t.Fatalf("accepted %q, which is not the canonical form", b)
		}

		short, shortErr := entry.ParseForReplay(b)
		if err != nil {
			return
		}
		if shortErr != nil {
			t.Fatalf("only ParseToExecute refuses %q: %v", b, shortErr)
		}
		short.Outcome = e.Outcome
		if got := short.AppendCanonical(nil); string(got) != string(b) {
			t.Fatalf("ParseToExecute reads %q as %q", b, got)
		}
	})
}

// FuzzApply gives the machine any command. The machine must apply it or stop with ErrStop, and its state must stay
// valid.
func FuzzApply(f *testing.F) {
	fed := fsmtest.New(1, 1, fsmtest.OpenRegistration)
	f.Add(fsm.EncodeSeal())
	f.Add(fsm.EncodeProofs(Start, [][]byte{fed.Agent("x", Start).Sign("session.open", OpenData("s"), "").Canonical()}))
	f.Add(fsm.EncodeProofs(Start, [][]byte{
		fed.Agent("x", Start).Sign("session.open", OpenData("s"), "").Canonical(),
		fed.Agent("x", Start).Sign("session.transition", fsmtest.Transition("s", "active"), strings.Repeat("0", 64)).Canonical(),
	}))
	f.Add(fsm.EncodeGenesis(Start, fed.Document.Canonical()))
	f.Add(fsm.EncodeRaise(Start, fsm.LatestStateVersion+1, "1.0.0"))
	next := fed.Next(fsmtest.Stricter)
	f.Add(fsm.EncodeAdopt(Start, fed.Operator("a", Start).Sign(action.FederationAdopt, next.Adopts(), "").Canonical(), next.Document.Canonical()))
	f.Add(fsm.EncodeDocumentStep(Start, &entry.DocumentStep{Step: entry.StepPrepare, Version: 2, Round: 1}, nil))
	f.Fuzz(func(t *testing.T, data []byte) {
		r := New(t, fed)
		if _, err := r.Machine.Apply([]fsm.Command{{Index: 2, Term: 1, Data: data}}); err != nil && !errors.Is(err, fsm.ErrStop) {
			t.Fatal(err)
		}
		r.OpenMachine()
		if err := fsm.Check(t.Context(), r.Store, fsm.Config{Region: "a"}, NoProgress); err != nil {
			t.Fatal(err)
		}
	})
}
