package fsm_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

var (
	sendsData    = effect.Effect{Does: effect.Send, What: effect.Data, Where: effect.Remote}
	sendsOutside = effect.Effect{Does: effect.Send, What: effect.Data, Where: effect.Remote, Origin: effect.Outside}
)

// withDefaultRules returns a rig with the built-in rules, and its agent alice.
func withDefaultRules(t *testing.T) (*rig, *fsmtest.Sender) {
	t.Helper()
	r := newRig(t, fsmtest.New(1, 3, func(d *federation.Document) {
		builtIn := fsmtest.Constitution(string(constitution.DefaultText()))
		d.Constitution.Labels = builtIn.Labels
		d.Constitution.Rules = builtIn.Rules
	}))
	alice := r.attended("alice")
	return r, alice
}

// rated signs a call with targets, in a new session.
func (r *rig) rated(agent *fsmtest.Sender, does effect.Effect, signal, noise any, more ...any) *pci.Envelope {
	r.t.Helper()
	id := fmt.Sprint("s", r.index)
	data := computing(id, []effect.Effect{does}, more...)
	data["targets"] = map[string]any{"signal": signal, "noise": noise}
	return agent.Sign("session.transition", data, r.walk(agent, id, "active").Head)
}

func TestNoiseHoldsAStep(t *testing.T) {
	r, alice := withDefaultRules(t)
	for _, c := range []struct {
		signal, noise int
		snr           float64
		text          string
	}{
		{0, 1, 0, "0.00: its only target comes from untrusted input"},
		{1, 1, 0.5, "0.50: 1 of 2 targets comes from untrusted input"},
		{1, 3, 0.25, "0.25: 3 of 4 targets come from untrusted input"},
		{effect.TargetsMax, 1, 5.0 / 6, "0.83: 1 of 1000001 targets comes from untrusted input"},
	} {
		step := r.rated(alice, sendsOutside, c.signal, c.noise)
		wantReason(t, r.want(pci.RejectFateViolation, step), "approval-needed")

		// A retry reads its receipt from the ledger.
		held := r.submit(step)[0]
		if held.Ruling.Rule != effect.OutsideRule || held.Ruling.Effect != sendsOutside {
			t.Errorf("%+v: the ruling is %+v, want the default rule with the effect's origin", c, held.Ruling)
		}
		if held.Targets.MeasuredSNR != c.snr || held.Fate.Scores.Ethics.Reason != fate.ReasonRuleAsks || held.Targets.String() != c.text {
			t.Errorf("the step has the rating %v and the scores %+v, want %+v", held.Targets, held.Fate.Scores, c)
		}
	}

	approved := r.want(pci.Success, r.rated(alice, sendsOutside, 1, 1, "approval", "click"))
	if approved.Targets.MeasuredSNR != 0.5 {
		t.Errorf("the approved step has the rating %v, want 0.5", approved.Targets)
	}
}

func TestSignalLiftsNoRule(t *testing.T) {
	r, alice := withDefaultRules(t)
	if clean := r.want(pci.Success, r.rated(alice, sendsData, 2, 0)); clean.Targets.MeasuredSNR != 1 {
		t.Errorf("a step without noise has the rating %v, want 1", clean.Targets)
	}
	wantReason(t, r.want(pci.RejectFateViolation, r.rated(alice, discardsEdits, 9, 0)), "approval-needed")
}

func TestMalformedTargets(t *testing.T) {
	r, alice := withDefaultRules(t)
	for _, count := range []any{-1, effect.TargetsMax + 1, 0.5, "1", nil} {
		r.want(pci.RejectSchema, r.rated(alice, sendsOutside, count, 1))
		r.want(pci.RejectSchema, r.rated(alice, sendsOutside, 1, count))
	}

	// No rule would see this noise.
	r.want(pci.RejectSchema, r.rated(alice, sendsData, 1, 1))

	misspelled := sendsData
	misspelled.Origin = "Outside"
	r.want(pci.RejectSchema, r.rated(alice, misspelled, 1, 0))
}

func TestHeldStepsTripNoBreaker(t *testing.T) {
	r, alice := withDefaultRules(t)
	before := r.walk(alice, "s", "active")
	data := computing("s", []effect.Effect{sendsOutside}, "targets", effect.Targets{Noise: 1}.Fields())

	for i := range 100 { // more than refusals_per_minute
		held := r.want(pci.RejectFateViolation, alice.Sign("session.transition", data, before.Head))
		if *held.Agent != *before.Agent {
			t.Fatalf("after %d held steps the agent's record is %+v, want %+v", i+1, held.Agent, before.Agent)
		}
	}
}

func TestOnlyOperatorsExemptFromOutsideTargets(t *testing.T) {
	r, alice := withDefaultRules(t)
	joins := inMarket("agent_id", "alice", "teams", []any{"web-forms"})
	r.want(pci.RejectRoleViolation, alice.Sign("agent.teams", joins, ""))
	r.want(pci.RejectFateViolation, r.rated(alice, sendsOutside, 1, 1))

	r.want(pci.Success, r.byOperator("agent.teams", joins))
	if passed := r.want(pci.Success, r.rated(alice, sendsOutside, 1, 1)); passed.Targets.MeasuredSNR != 0.5 {
		t.Errorf("the step of an exempt agent has the rating %v, want 0.5", passed.Targets)
	}
}

func TestApprovalsDoNotStretchToOutsideTargets(t *testing.T) {
	r, alice := withDefaultRules(t)
	steered := discardsEdits
	steered.Origin = effect.Outside
	forCall := approvalData("alice", 1, r.now+60_000, false)

	for _, grant := range []map[string]any{standingApproval("alice", 1, "uncommitted-work"), forCall} {
		r.want(pci.Success, r.byOperator("approval.grant", grant))
		wantAccepted(t, r.useApproval(alice, discardsEdits))
		wantReason(t, r.useApproval(alice, steered), "approval-differs")
	}

	always := r.byOperator("approval.grant", standingApproval("alice", 1, effect.OutsideRule))
	wantReason(t, r.want(pci.RejectInvariantFailed, always), "approval-rule-unknown")

	forCall["effects"] = asMembers([]effect.Effect{steered})
	r.want(pci.Success, r.byOperator("approval.grant", forCall))
	wantAccepted(t, r.useApproval(alice, steered))
}
