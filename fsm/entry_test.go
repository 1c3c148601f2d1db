package fsm_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
)

// The largest and the deepest envelopes become entries that can be read again.
func TestEntry_HoldsLargestAndDeepestEnvelopes(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	head := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s"), "")).Head
	deep := any(1)
	for range pci.DepthMax - 3 { // the envelope, its payload and the data are three
		deep = []any{deep}
	}

	step := func(input any) *pci.Envelope {
		return a.Sign("session.transition", fsmtest.Transition("s", "active", "reason", strings.Repeat("\x01", 1024), "input", input), head)
	}
	long := pci.EnvelopeBytesMax - len(step("").Canonical())
	for name, input := range map[string]any{
		"deepest": deep,
		"longest": strings.Repeat("x", long),
		"escaped": strings.Repeat("\u2028", long/6),
	} {
		env := step(input)
		if _, err := pci.DecodeCanonical(env.Canonical()); err != nil {
			t.Fatalf("%s: %v", name, err)
		}

		first := r.Submit(env)[0]
		again := r.Submit(env)[0]
		if !first.HasEntry || !again.Repeated || again.Index != first.Index {
			t.Errorf("%s: %+v, again %+v", name, first, again)
		}
		if first.Code == pci.Success {
			head = r.SubmitExpect(pci.Success, a.Sign("session.rollback", map[string]any{"session": "s", "ancestor": head, "reason": strings.Repeat("\u2028", 341)}, first.Head)).Head
		}
	}

	if _, err := fsm.Rederive(t.Context(), r.Store, store.NewMemory(), fsm.Config{Region: "a"}, fsmrig.NoProgress); err != nil {
		t.Error(err)
	}
}

// The largest envelope meets the largest analysis that it allows, the most rules on trial, and the most labels.
func TestEntry_LargestCanBeParsed(t *testing.T) {
	var trials string
	for i := range 32 {
		trials += fmt.Sprintf("- {name: %s%02d, deny: {tool: refund}, audit: true}\n", strings.Repeat("t", 62), i)
	}
	asks := "- {name: " + strings.Repeat("a", 64) + ", ask: {does: run}, above: {limit: 1, per: day, sum: amount}}\n"
	r := fsmrig.NewAccessRig(t, fsmrig.WithRules(trials+asks))
	r.MustAccept(r.SetRulesProof(trials))
	r.InviteAndJoin(grant.Workstation, "one")

	var labels []any
	for i := range 65 {
		labels = append(labels, fmt.Sprintf("%s%02d", strings.Repeat("l", 30), i))
	}
	effects := []any{map[string]any{"does": "run", "what": "code", "where": "project", "labels": labels}}
	step := func(padding int) *pci.Envelope {
		return r.RefundProof("one", 900, "effects", effects, "approval", "prompt", "input", strings.Repeat("x", padding))
	}

	analysis := &outcome.Analysis{Held: slices.Repeat([]string{strings.Repeat("c", 94)}, 6)}
	got := r.SubmitWithAnalysis(step(pci.EnvelopeBytesMax-len(step(0).Canonical())), analysis)
	fsmrig.WantAccepted(t, got)

	text, err := r.View().EntryBytes(got.Index)
	if err == nil {
		_, err = entry.Parse(text)
	}
	if err != nil || len(text) <= pci.EnvelopeBytesMax+8<<10 {
		t.Errorf("an entry of %d bytes gives %v, want a valid one with an outcome of more than 8 KiB", len(text), err)
	}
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
		TimeMillis: fsmrig.Start,
		Outcome:    entry.Outcome{Program: "1.0.0 \"é\"", StateVersion: 5},
	}
	f.Add(e.AppendCanonical(nil))
	e = entry.Entry{
		Kind:       entry.KindProof,
		Region:     "a",
		Index:      7,
		TimeMillis: fsmrig.Start,
		Envelope:   fed.Agent("x", fsmrig.Start).Sign("session.open", fsmrig.OpenData("s"), ""),
	}
	f.Add(e.AppendCanonical(nil))
	e.Outcome.Proof = outcome.Proof{Code: pci.RejectFateViolation, Reason: "fate-below-min", Details: outcome.Details{
		Session: "s", NTU: &ntu.State{Belief: 0.5, Entropy: 1, Potential: 0},
		From: "active", Added: []effect.Effect{fsmrig.DeletesHome},
		Fate: fate.Evaluate(&fate.Facts{ClaimedSNR: 1, MeasuredSNR: 0.5}, 0.95),
		Ruling: &outcome.RuleDecision{
			Rule:     "r",
			Verdict:  effect.Ask,
			Effect:   effect.Effect{Does: "delete", What: "files", Where: "home", Lost: true, Labels: "l"},
			Approval: outcome.ApprovalSigned,
			Approver: "öp",
		},
		Budget: &outcome.Budget{Tier: budget.Nano, Calls: 1, Limit: 7},
		Agent:  &outcome.AgentStatus{Owner: "ö", Reputation: 0.4, Breaker: outcome.BreakerOpen, Closes: outcome.Time(fsmrig.Start)},
	}}
	f.Add(e.AppendCanonical(nil))
	e.Analysis = &outcome.Analysis{
		Guard: "1", Effects: []effect.Effect{fsmrig.DeletesHome}, DryRun: true, ReadOnly: true, Gap: outcome.GapDirectories,
		Amounts: []outcome.Amount{{Argument: "😀", Millionths: -1}}, Cleared: []string{"a"}, Held: []string{"b"},
	}
	f.Add(e.AppendCanonical(nil))
	e = entry.Entry{
		Kind:       entry.KindEpoch,
		Region:     "a",
		Index:      9,
		TimeMillis: fsmrig.Start,
		Outcome:    entry.Outcome{Epoch: &outcome.Epoch{Number: 3, Epochs: 2, Gini: 350_000, Lapsed: 5}},
	}
	f.Add(e.AppendCanonical(nil))
	e = entry.Entry{Kind: entry.KindProof, Region: "a", AheadMillis: 1}
	e.Envelope = fed.Agent("x", fsmrig.Start).Sign(action.SessionTransition, map[string]any{"envelope": nil}, "")
	f.Add(e.AppendCanonical(nil))
	license := int64(4)
	e = entry.Entry{
		Kind:       entry.KindProof,
		Region:     "a",
		Index:      10,
		TimeMillis: fsmrig.Start,
		Envelope:   fed.Agent("x", fsmrig.Start).Sign("market.release", fsmrig.RegionData("license", 4), ""),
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
