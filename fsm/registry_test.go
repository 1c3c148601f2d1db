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

// operator signs with a nonce for each call, whatever the rig did before.
type operator struct {
	*fsmtest.Sender
	r *rig
}

func (r *rig) operator() operator { return operator{r.fed.Operator("a", r.now), r} }

func hexKey(label string) string { return fmt.Sprintf("%x", fsmtest.Key(label).Public()) }

func register(id, key, owner string) map[string]any {
	return map[string]any{"region": "a", "agent_id": id, "agent_type": "PAT", "public_key": key, "owner": owner}
}

func (o operator) do(code pci.Code, action string, data map[string]any) fsm.Receipt {
	o.r.t.Helper()
	return o.r.want(code, o.Sign(action, data, ""))
}

func wantReason(t *testing.T, rec fsm.Receipt, reason string) {
	t.Helper()
	if rec.Reason != reason || !rec.HasEntry || rec.Message() == "" || strings.Contains(rec.Message(), reason) {
		t.Fatalf("receipt %+v (%s), want the reason %s in an entry, and a sentence for people",
			rec, rec.Message(), reason)
	}
}

func TestAgentRegistry(t *testing.T) {
	r := newRig(t, fsmtest.New(2, 3))
	op := r.operator()
	op.do(pci.Success, "agent.register", register("x", hexKey("agent-x"), "acme"))
	wantReason(t, op.do(pci.RejectInvariantFailed, "agent.register", register("x", hexKey("other"), "acme")), "agent-exists")
	for name, key := range map[string]string{
		"an agent":              hexKey("agent-x"),
		"an operator":           hexKey("a-operator"),
		"an operator elsewhere": hexKey("b-operator"),
		"a region":              hexKey("b-log"),
		"a node":                hexKey("a-2"),
	} {
		if rec := op.do(pci.RejectInvariantFailed, "agent.register", register("y", key, "acme")); rec.Reason != "key-taken" {
			t.Errorf("the key of %s can be registered: %+v", name, rec)
		}
	}

	x := r.fed.Agent("x", r.now)
	head := r.want(pci.Success, x.Sign("session.open", open("s"), "")).Head
	wantReason(t, r.want(pci.RejectRoleViolation, x.Sign("agent.revoke", map[string]any{"region": "a", "agent_id": "x"}, "")), "operators-only")
	wantReason(t, r.want(pci.RejectRoleViolation, x.Sign("session.open", open("t"), "", func(d *pci.Draft) { d.AgentType = "SAT" })), "agent-type-differs")
	op.do(pci.Success, "agent.revoke", map[string]any{"region": "a", "agent_id": "x", "reason": "key lost"})
	if rec := r.want(pci.RejectRoleViolation, x.Sign("session.transition", to("s", "active"), head)); rec.HasEntry {
		t.Error("a revoked agent's proof made an entry")
	}

	wantReason(t, op.do(pci.RejectInvariantFailed, "agent.revoke", map[string]any{"region": "a", "agent_id": "x"}), "agent-revoked")
	wantReason(t, op.do(pci.RejectInvariantFailed, "agent.revoke", map[string]any{"region": "a", "agent_id": "nobody"}), "agent-unknown")
	wantReason(t, op.do(pci.RejectInvariantFailed, "agent.register", register("x", hexKey("new"), "evil corp")), "owner-differs")
	wantReason(t, op.do(pci.RejectInvariantFailed, "agent.register", register("x", hexKey("agent-x"), "acme")), "key-taken")
	op.do(pci.Success, "agent.register", register("x", hexKey("agent-x2"), "acme"))
	x.Key = fsmtest.Key("agent-x2")
	r.want(pci.Success, x.Sign("session.transition", to("s", "active"), head)) // the id goes on under its new key
	v := r.view()
	if a, err := v.Registry().AgentByKey(x.Key.Public()); err != nil || a.ID != "x" || a.RevokedMillis != 0 {
		t.Errorf("agent by key: %+v, %v", a, err)
	}
	if _, err := v.Registry().AgentByKey([32]byte{1}); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("agent by an unknown key: %v", err)
	}
}

func TestOpenRegistration(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.OpenRegistration))
	x := r.fed.Agent("x", r.now)
	r.want(pci.RejectIhsanBelowMin, x.Sign("session.open", open("s"), "", func(d *pci.Draft) { d.IhsanScore = 0.1 }))
	if agents, err := r.view().Registry().Agents("", 10); err != nil || len(agents) != 0 {
		t.Fatalf("a refused proof registered %v (%v)", agents, err)
	}

	r.want(pci.Success, x.Sign("session.open", open("s"), ""))
	if agents, err := r.view().Registry().Agents("", 10); err != nil || len(agents) != 1 || agents[0].ID != "x" {
		t.Fatalf("registered: %v (%v)", agents, err)
	}

	thief := r.fed.Agent("x", r.now)
	thief.Key = fsmtest.Key("thief")
	if rec := r.want(pci.RejectRoleViolation, thief.Sign("session.open", open("t"), "")); rec.HasEntry {
		t.Error("another key took over an agent's id")
	}

	twice := r.fed.Agent("y", r.now)
	twice.Key = x.Key
	if rec := r.want(pci.RejectRoleViolation, twice.Sign("session.open", open("t"), "", func(d *pci.Draft) {
		d.Nonce = [32]byte{
			5,
		}
	})); rec.HasEntry {
		t.Error("one key registered two agents")
	}
}

func voter(op, node string, more ...string) map[string]any {
	d := map[string]any{"region": "a", "op": op, "node": hexKey(node)}
	if op == "add" || op == "replace" {
		d["name"] = node
		d["addresses"] = []any{"/ip4/127.0.0.1/tcp/4001"}
	}
	if len(more) > 0 {
		d["replaces"] = hexKey(more[0])
	}
	return d
}

func TestVoters(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	op := r.operator()
	names := func() (list []string) {
		vs, err := r.view().Voters()
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range vs {
			list = append(list, v.Name)
		}
		return list
	}

	wantReason(t, op.do(pci.RejectInvariantFailed, "region.voter", voter("add", "a-1")), "voter-exists")
	wantReason(t, op.do(pci.RejectInvariantFailed, "region.voter", voter("add", "a-operator")), "key-taken")
	wantReason(t, op.do(pci.RejectInvariantFailed, "region.voter", voter("remove", "n1")), "voter-unknown")
	wantReason(t, op.do(pci.RejectInvariantFailed, "region.voter", voter("transfer", "n1")), "voter-unknown")
	op.do(pci.Success, "region.voter", voter("replace", "n1", "a-2"))
	if got := fmt.Sprint(names()); got != "[a-1 a-3 n1]" {
		t.Fatalf("after replacing a-2: %s", got)
	}

	wantReason(t, op.do(pci.RejectInvariantFailed, "region.voter", voter("add", "a-2")), "voter-id-spent")
	wantReason(t, op.do(pci.RejectInvariantFailed, "region.voter", voter("replace", "a-2", "a-3")), "voter-id-spent")
	if got := fmt.Sprint(names()); got != "[a-1 a-3 n1]" {
		t.Fatalf("a refused replacement removed a voter: %s", got)
	}

	op.do(pci.Success, "region.voter", voter("add", "n2"))
	op.do(pci.Success, "region.voter", voter("add", "n3"))
	wantReason(t, op.do(pci.RejectInvariantFailed, "region.voter", voter("add", "n4")), "too-many-voters")
	op.do(pci.Success, "region.voter", voter("transfer", "n3"))
	for _, n := range []string{"n1", "n2", "n3", "a-1"} {
		op.do(pci.Success, "region.voter", voter("remove", n))
	}
	wantReason(t, op.do(pci.RejectInvariantFailed, "region.voter", voter("remove", "a-3")), "last-voter")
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
		TimeMillis: start,
		Outcome:    entry.Outcome{Program: "1.0.0 \"é\"", StateVersion: 5},
	}
	f.Add(e.AppendCanonical(nil))
	e = entry.Entry{
		Kind:       entry.KindProof,
		Region:     "a",
		Index:      7,
		TimeMillis: start,
		Envelope:   fed.Agent("x", start).Sign("session.open", open("s"), ""),
	}
	f.Add(e.AppendCanonical(nil))
	e.Outcome.Proof = outcome.Proof{Code: pci.RejectFateViolation, Reason: "fate-below-min", Details: outcome.Details{
		Session: "s", NTU: &ntu.State{Belief: 0.5, Entropy: 1, Potential: 0},
		From: "active", Added: []effect.Effect{deletesHome},
		Fate: fate.Evaluate(&fate.Facts{ClaimedSNR: 1, MeasuredSNR: 0.5}, 0.95),
		Ruling: &outcome.RuleDecision{
			Rule:     "r",
			Verdict:  effect.Ask,
			Effect:   effect.Effect{Does: "delete", What: "files", Where: "home", Lost: true, Labels: "l"},
			Approval: outcome.ApprovalSigned,
			Approver: "öp",
		},
		Budget: &outcome.Budget{Tier: budget.Nano, Calls: 1, Limit: 7},
		Agent:  &outcome.AgentStatus{Owner: "ö", Reputation: 0.4, Breaker: outcome.BreakerOpen, Closes: outcome.Time(start)},
	}}
	f.Add(e.AppendCanonical(nil))
	e.Analysis = &outcome.Analysis{
		Guard: "1", Effects: []effect.Effect{deletesHome}, DryRun: true, ReadOnly: true, Gap: outcome.GapDirectories,
		Amounts: []outcome.Amount{{Argument: "😀", Millionths: -1}}, Cleared: []string{"a"}, Held: []string{"b"},
	}
	f.Add(e.AppendCanonical(nil))
	e = entry.Entry{
		Kind:       entry.KindEpoch,
		Region:     "a",
		Index:      9,
		TimeMillis: start,
		Outcome:    entry.Outcome{Epoch: &outcome.Epoch{Number: 3, Epochs: 2, GiniAfter: 350_000, Freed: 5}},
	}
	f.Add(e.AppendCanonical(nil))
	e = entry.Entry{Kind: entry.KindProof, Region: "a", AheadMillis: 1}
	e.Envelope = fed.Agent("x", start).Sign(action.SessionTransition, map[string]any{"envelope": nil}, "")
	f.Add(e.AppendCanonical(nil))
	license := int64(4)
	e = entry.Entry{
		Kind:       entry.KindProof,
		Region:     "a",
		Index:      10,
		TimeMillis: start,
		Envelope:   fed.Agent("x", start).Sign("market.release", inMarket("license", 4), ""),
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
	f.Add(fsm.EncodeProofs(start, [][]byte{fed.Agent("x", start).Sign("session.open", open("s"), "").Canonical()}))
	f.Add(fsm.EncodeProofs(start, [][]byte{
		fed.Agent("x", start).Sign("session.open", open("s"), "").Canonical(),
		fed.Agent("x", start).Sign("session.transition", to("s", "active"), strings.Repeat("0", 64)).Canonical(),
	}))
	f.Add(fsm.EncodeGenesis(start, fed.Document.Canonical()))
	f.Add(fsm.EncodeRaise(start, fsm.LatestStateVersion+1, "1.0.0"))
	next := fed.Next(fsmtest.Stricter)
	f.Add(fsm.EncodeAdopt(start, fed.Operator("a", start).Sign(action.FederationAdopt, next.Adopts(), "").Canonical(), next.Document.Canonical()))
	f.Add(fsm.EncodeDocumentStep(start, &entry.DocumentStep{Step: entry.StepPrepare, Version: 2, Round: 1}, nil))
	f.Fuzz(func(t *testing.T, data []byte) {
		r := newRig(t, fed)
		if _, err := r.m.Apply([]fsm.Command{{Index: 2, Term: 1, Data: data}}); err != nil && !errors.Is(err, fsm.ErrStop) {
			t.Fatal(err)
		}
		r.open()
		if err := fsm.Check(t.Context(), r.st, fsm.Config{Region: "a"}, quiet); err != nil {
			t.Fatal(err)
		}
	})
}
