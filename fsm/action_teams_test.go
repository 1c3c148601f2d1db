package fsm_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
)

func (h *gatehouse) setsTeams(name string, teams ...any) *pci.Envelope {
	return h.operates(action.AgentTeams, inMarket("agent_id", name, "teams", append([]any{}, teams...)))
}

// joinTeams makes agents members of the teams t and u.
func (r *rig) joinTeams(agents ...*fsmtest.Sender) {
	r.t.Helper()
	for _, agent := range agents {
		r.want(pci.Success, r.byOperator(action.AgentTeams, inMarket("agent_id", agent.AgentID, "teams", []any{"t", "u"})))
	}
}

func TestTheTeamsOfAnInvitationHoldForAllItsAgents(t *testing.T) {
	h := newGatehouse(t, withLayer(`- {name: only-support, deny: {tool: refund, unless_who: "team:support"}}`))
	h.replicas("present")
	h.admit(grant.Agent, "other")
	h.refuses(h.calls("present", "refund"), ruleDenies)

	h.accepted(h.setsTeams("pods", "support"), h.joins("pods", grant.Agent, "future"))
	h.accepted(h.calls("present", "refund"), h.calls("future", "refund"))
	h.refuses(h.calls("other", "refund"), ruleDenies)

	// The change counts for the next proof of the same command.
	receipts := h.submit(h.setsTeams("pods"), h.calls("future", "refund"))
	if receipts[1].Reason != ruleDenies {
		t.Errorf("after it left the team, the agent got %v, want a denial", receipts[1].Code)
	}
	h.refuses(h.setsTeams("nobody", "support"), "agent-unknown")
}

func TestAnAgentCannotChooseWhoItIs(t *testing.T) {
	h := newGatehouse(t, fsmtest.OpenRegistration)
	h.replicas("one")

	h.turnedAway(h.fed.Agent("pods", h.now).Sign(action.SessionOpen, open("s"), ""), "the name of an invitation")

	joins := inMarket("agent_id", "alice", "teams", []any{"finance"})
	h.refuses(h.registered("alice").Sign(action.AgentTeams, joins, ""), "operators-only")
}

func TestATeamMemoryNeedsMembership(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	alice := r.registered("alice")
	r.joinTeams(alice)

	r.remember(alice, "team:t", "ours")
	r.refuses(alice.Sign(action.MemoryStore, note("team:finance", "theirs"), ""), "memory-of-another-team")
}
