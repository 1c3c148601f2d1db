package fsm_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
)

func (r *AccessRig) SetTeamsProof(name string, teams ...any) *pci.Envelope {
	return r.OperatorProofBy(action.AgentTeams, RegionData("agent_id", name, "teams", append([]any{}, teams...)))
}

// joinTeams makes agents members of the teams t and u.
func joinTeams(r *Rig, agents ...*fsmtest.Sender) {
	r.T.Helper()
	for _, agent := range agents {
		r.SubmitExpect(pci.Success, r.OperatorProof(action.AgentTeams, RegionData("agent_id", agent.AgentID, "teams", []any{"t", "u"})))
	}
}

func TestTeams_OfInvitationApplyToAllItsAgents(t *testing.T) {
	r := NewAccessRig(t, WithRules(`- {name: only-support, deny: {tool: refund, unless_who: "team:support"}}`))
	r.JoinInstances("present")
	r.InviteAndJoin(grant.Agent, "other")
	r.MustDeny(r.CallProof("present", "refund"), ReasonRuleDenies)

	r.MustAccept(r.SetTeamsProof("pods", "support"), r.JoinProof("pods", grant.Agent, "future"))
	r.MustAccept(r.CallProof("present", "refund"), r.CallProof("future", "refund"))
	r.MustDeny(r.CallProof("other", "refund"), ReasonRuleDenies)

	// The change counts for the next proof of the same command.
	receipts := r.Submit(r.SetTeamsProof("pods"), r.CallProof("future", "refund"))
	if receipts[1].Reason != ReasonRuleDenies {
		t.Errorf("after it left the team, the agent got %v, want a denial", receipts[1].Code)
	}
	r.MustDeny(r.SetTeamsProof("nobody", "support"), "agent-unknown")
}

func TestTeams_AgentCannotChooseTeamOrInvitationName(t *testing.T) {
	r := NewAccessRig(t, fsmtest.OpenRegistration)
	r.JoinInstances("one")

	r.MustDenyWithoutEntry(r.Fed.Agent("pods", r.Now).Sign(action.SessionOpen, OpenData("s"), ""), "the name of an invitation")

	joins := RegionData("agent_id", "alice", "teams", []any{"finance"})
	r.MustDeny(r.RegisterAgent("alice").Sign(action.AgentTeams, joins, ""), "operators-only")
}

func TestStore_TeamScopeNeedsMembership(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	alice := r.RegisterAgent("alice")
	joinTeams(r, alice)

	r.StoreMemory(alice, "team:t", "ours")
	r.MustDeny(alice.Sign(action.MemoryStore, MemoryData("team:finance", "theirs"), ""), "memory-of-another-team")
}
