package fsm_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
)

func TestBinding_CoversInput(t *testing.T) {
	request := map[string]any{"sha256": CallID(1), "length": 1, "entropy": 0.0}
	found := AnalysisOf(DiscardsEdits)

	for _, asks := range []bool{true, false} {
		c := NewCaller(t, fsmtest.Market)
		if asks {
			c.CallExpect(outcome.ReasonApprovalNeeded, found, "request", request, "input", "another")
			WantReason(t, c.Approve(DiscardsEdits), "request-differs")
			c.CallExpect(outcome.ReasonApprovalNeeded, found, "request", request) // replaces the first request
		}
		WantAccepted(t, c.Approve(DiscardsEdits))

		for name, value := range map[string]any{
			"input":    "another",
			"tool":     "shell",
			"folders":  map[string]any{"dir": "/srv"},
			"resource": map[string]any{"type": "gpu", "quantity": 8},
		} {
			c.CallExpect("approval-differs", found, "approval", CallID(1), name, value)
		}
		c.CallExpect("approval-differs", nil, "approval", CallID(1), "effects", DiscardsEdits)
		c.MustAllow(found, "approval", CallID(1))
	}

	// The digest is the same, but nobody could read its text when the call asked.
	c := NewCaller(t)
	c.CallExpect(outcome.ReasonApprovalNeeded, nil, "request", request, "effects", DiscardsEdits)
	c.Submit(c.OperatorProof(action.ApprovalGrant, ApprovalData(c.Agent.AgentID, 1, c.Now+Minute, true)))
	c.CallExpect("approval-differs", found, "approval", CallID(1), "effects", DiscardsEdits)
	c.MustAllow(nil, "approval", CallID(1), "effects", DiscardsEdits)
}

func TestBinding_HasRoomForAddedEffects(t *testing.T) {
	var signed []effect.Effect
	for i := range effect.Max {
		labeled := RunsCode
		labeled.Labels, _ = effect.ParseLabels([]string{fmt.Sprintf("l%02d", i)})
		signed = append(signed, labeled)
	}

	c := NewCaller(t)
	WantAccepted(t, c.Approve(effect.Union(signed, []effect.Effect{DiscardsEdits})...))
	c.MustAllow(AnalysisOf(DiscardsEdits), "effects", EffectsData(signed), "approval", CallID(1))
}
