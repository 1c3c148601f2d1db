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
	SendsData    = effect.Effect{Does: effect.Send, What: effect.Data, Where: effect.Remote}
	SendsOutside = effect.Effect{Does: effect.Send, What: effect.Data, Where: effect.Remote, Origin: effect.Outside}
)

// NewWithDefaultRules returns a rig with the built-in rules, and its agent alice.
func NewWithDefaultRules(t *testing.T) (*Rig, *fsmtest.Sender) {
	t.Helper()
	r := New(t, fsmtest.New(1, 3, func(d *federation.Document) {
		builtIn := fsmtest.Constitution(string(constitution.DefaultText()))
		d.Constitution.Labels = builtIn.Labels
		d.Constitution.Rules = builtIn.Rules
	}))
	alice := r.RegisterAttendedAgent("alice")
	return r, alice
}

// callWithTargetsProof signs a call with targets, in a new session.
func callWithTargetsProof(r *Rig, agent *fsmtest.Sender, does effect.Effect, signal, noise any, more ...any) *pci.Envelope {
	r.T.Helper()
	id := fmt.Sprint("s", r.Index)
	data := CallData(id, []effect.Effect{does}, more...)
	data["targets"] = map[string]any{"signal": signal, "noise": noise}
	return agent.Sign("session.transition", data, r.OpenAndAdvanceSession(agent, id, "active").Head)
}

func TestTargets_NoiseHoldsCall(t *testing.T) {
	r, alice := NewWithDefaultRules(t)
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
		step := callWithTargetsProof(r, alice, SendsOutside, c.signal, c.noise)
		WantReason(t, r.SubmitExpect(pci.RejectFateViolation, step), "approval-needed")

		// A retry reads its receipt from the ledger.
		held := r.Submit(step)[0]
		if held.Ruling.Rule != effect.OutsideRule || held.Ruling.Effect != SendsOutside {
			t.Errorf("%+v: the ruling is %+v, want the default rule with the effect's origin", c, held.Ruling)
		}
		if held.Targets.MeasuredSNR != c.snr || held.Fate.Scores.Ethics.Reason != fate.ReasonRuleAsks || held.Targets.String() != c.text {
			t.Errorf("the step has the rating %v and the scores %+v, want %+v", held.Targets, held.Fate.Scores, c)
		}
	}

	approved := r.SubmitExpect(pci.Success, callWithTargetsProof(r, alice, SendsOutside, 1, 1, "approval", "click"))
	if approved.Targets.MeasuredSNR != 0.5 {
		t.Errorf("the approved step has the rating %v, want 0.5", approved.Targets)
	}
}

func TestTargets_SignalLiftsNoRule(t *testing.T) {
	r, alice := NewWithDefaultRules(t)
	if clean := r.SubmitExpect(pci.Success, callWithTargetsProof(r, alice, SendsData, 2, 0)); clean.Targets.MeasuredSNR != 1 {
		t.Errorf("a step without noise has the rating %v, want 1", clean.Targets)
	}
	WantReason(t, r.SubmitExpect(pci.RejectFateViolation, callWithTargetsProof(r, alice, DiscardsEdits, 9, 0)), "approval-needed")
}

func TestRead_RejectsMalformedTargets(t *testing.T) {
	r, alice := NewWithDefaultRules(t)
	for _, count := range []any{-1, effect.TargetsMax + 1, 0.5, "1", nil} {
		r.SubmitExpect(pci.RejectSchema, callWithTargetsProof(r, alice, SendsOutside, count, 1))
		r.SubmitExpect(pci.RejectSchema, callWithTargetsProof(r, alice, SendsOutside, 1, count))
	}

	// No rule would see this noise.
	r.SubmitExpect(pci.RejectSchema, callWithTargetsProof(r, alice, SendsData, 1, 1))

	misspelled := SendsData
	misspelled.Origin = "Outside"
	r.SubmitExpect(pci.RejectSchema, callWithTargetsProof(r, alice, misspelled, 1, 0))
}

func TestReputation_IsUnchangedByHeldCalls(t *testing.T) {
	r, alice := NewWithDefaultRules(t)
	before := r.OpenAndAdvanceSession(alice, "s", "active")
	data := CallData("s", []effect.Effect{SendsOutside}, "targets", effect.Targets{Noise: 1}.Fields())

	for i := range 100 { // more than refusals_per_minute
		held := r.SubmitExpect(pci.RejectFateViolation, alice.Sign("session.transition", data, before.Head))
		if *held.Agent != *before.Agent {
			t.Fatalf("after %d held steps the agent's record is %+v, want %+v", i+1, held.Agent, before.Agent)
		}
	}
}

func TestTargets_OnlyOperatorsExemptAgent(t *testing.T) {
	r, alice := NewWithDefaultRules(t)
	joins := RegionData("agent_id", "alice", "teams", []any{"web-forms"})
	r.SubmitExpect(pci.RejectRoleViolation, alice.Sign("agent.teams", joins, ""))
	r.SubmitExpect(pci.RejectFateViolation, callWithTargetsProof(r, alice, SendsOutside, 1, 1))

	r.SubmitExpect(pci.Success, r.OperatorProof("agent.teams", joins))
	if passed := r.SubmitExpect(pci.Success, callWithTargetsProof(r, alice, SendsOutside, 1, 1)); passed.Targets.MeasuredSNR != 0.5 {
		t.Errorf("the step of an exempt agent has the rating %v, want 0.5", passed.Targets)
	}
}

func TestBinding_CoversOriginOfTargets(t *testing.T) {
	r, alice := NewWithDefaultRules(t)
	steered := DiscardsEdits
	steered.Origin = effect.Outside
	forCall := ApprovalData("alice", 1, r.Now+60_000, false)

	for _, grant := range []map[string]any{StandingApprovalData("alice", 1, "uncommitted-work"), forCall} {
		r.SubmitExpect(pci.Success, r.OperatorProof("approval.grant", grant))
		WantAccepted(t, submitApprovedCall(r, alice, DiscardsEdits))
		WantReason(t, submitApprovedCall(r, alice, steered), "approval-differs")
	}

	always := r.OperatorProof("approval.grant", StandingApprovalData("alice", 1, effect.OutsideRule))
	WantReason(t, r.SubmitExpect(pci.RejectInvariantFailed, always), "approval-rule-unknown")

	forCall["effects"] = EffectsData([]effect.Effect{steered})
	r.SubmitExpect(pci.Success, r.OperatorProof("approval.grant", forCall))
	WantAccepted(t, submitApprovedCall(r, alice, steered))
}
