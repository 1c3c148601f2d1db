package registry_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
)

func TestTeams_OfInvitationApplyToAllItsAgents(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmrig.WithRules(`- {name: only-support, deny: {tool: refund, unless_who: "team:support"}}`))
	r.JoinInstances("present")
	r.InviteAndJoin(grant.Agent, "other")
	r.MustDeny(r.CallProof("present", "refund"), fsmrig.ReasonRuleDenies)

	r.MustAccept(r.SetTeamsProof("pods", "support"), r.JoinProof("pods", grant.Agent, "future"))
	r.MustAccept(r.CallProof("present", "refund"), r.CallProof("future", "refund"))
	r.MustDeny(r.CallProof("other", "refund"), fsmrig.ReasonRuleDenies)

	// The change counts for the next proof of the same command.
	receipts := r.Submit(r.SetTeamsProof("pods"), r.CallProof("future", "refund"))
	if receipts[1].Reason != fsmrig.ReasonRuleDenies {
		t.Errorf("after it left the team, the agent got %v, want a denial", receipts[1].Code)
	}
	r.MustDeny(r.SetTeamsProof("nobody", "support"), "agent-unknown")
}

func TestTeams_AgentCannotChooseTeamOrInvitationName(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmtest.OpenRegistration)
	r.JoinInstances("one")

	r.MustDenyWithoutEntry(r.Fed.Agent("pods", r.Now).Sign(action.SessionOpen, fsmrig.OpenData("s"), ""), "the name of an invitation")

	joins := fsmrig.RegionData("agent_id", "alice", "teams", []any{"finance"})
	r.MustDeny(r.RegisterAgent("alice").Sign(action.AgentTeams, joins, ""), "operators-only")
}
