package fsm_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/action"
)

func TestAnApprovalBindsTheInput(t *testing.T) {
	request := map[string]any{"sha256": callID(1), "length": 1, "entropy": 0.0}
	found := finds(discardsEdits)

	for _, asks := range []bool{true, false} {
		c := newCaller(t, fsmtest.Market)
		if asks {
			c.gets(approvalNeeded, found, "request", request, "input", "another")
			wantReason(t, c.approve(discardsEdits), "request-differs")
			c.gets(approvalNeeded, found, "request", request) // replaces the first request
		}
		wantAccepted(t, c.approve(discardsEdits))

		for name, value := range map[string]any{
			"input":    "another",
			"tool":     "shell",
			"folders":  map[string]any{"dir": "/srv"},
			"resource": map[string]any{"type": "gpu", "quantity": 8},
		} {
			c.gets("approval-differs", found, "approval", callID(1), name, value)
		}
		c.gets("approval-differs", nil, "approval", callID(1), "effects", discardsEdits)
		c.passes(found, "approval", callID(1))
	}

	// The digest is the same, but nobody could read its text when the call asked.
	c := newCaller(t)
	c.gets(approvalNeeded, nil, "request", request, "effects", discardsEdits)
	c.submit(c.byOperator(action.ApprovalGrant, approvalData(c.agent.AgentID, 1, c.now+minute, true)))
	c.gets("approval-differs", found, "approval", callID(1), "effects", discardsEdits)
	c.passes(nil, "approval", callID(1), "effects", discardsEdits)
}

func TestAnApprovalHasRoomForAddedEffects(t *testing.T) {
	var signed []effect.Effect
	for i := range effect.Max {
		labeled := runsCode
		labeled.Labels, _ = effect.ParseLabels([]string{fmt.Sprintf("l%02d", i)})
		signed = append(signed, labeled)
	}

	c := newCaller(t)
	wantAccepted(t, c.approve(effect.Union(signed, []effect.Effect{discardsEdits})...))
	c.passes(finds(discardsEdits), "effects", asMembers(signed), "approval", callID(1))
}
