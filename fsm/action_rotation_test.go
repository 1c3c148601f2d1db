package fsm_test

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
)

// botLine returns a reusable invitation for the agent "bot". [gatehouse.joins] knows it by its label.
func botLine(label string) grant.Invite {
	return grant.Invite{
		Name:     "bot",
		Role:     grant.Agent,
		Key:      publicKey("line-" + label),
		Owner:    "shop",
		Teams:    []string{"support"},
		Reusable: true,
	}
}

// duringARollout returns a region in which the instances "old" and "new" have joined with the lines "v1" and "v2".
func duringARollout(t *testing.T) *gatehouse {
	t.Helper()
	h := newGatehouse(t)
	h.accepted(h.invites(botLine("v1")), h.joins("v1", grant.Agent, "old"))
	h.accepted(h.invites(botLine("v2")), h.joins("v2", grant.Agent, "new"))
	return h
}

func (h *gatehouse) wantAccountEnded(label string, want bool) {
	h.t.Helper()
	if ended, err := h.view().Registry().AccountEnded(h.agent(label)); err != nil || ended != want {
		h.t.Errorf("the account of %s has ended: %t (%v), want %t", label, ended, err, want)
	}
}

func TestBothLinesOfARotationAdmitOneAgent(t *testing.T) {
	h := duringARollout(t)
	h.accepted(h.joins("v1", grant.Agent, "late"))
	h.accepted(h.operates(action.AgentTeams, inMarket("agent_id", "bot", "teams", []string{"billing"})))

	for _, label := range []string{"old", "new", "late"} {
		h.accepted(h.works(label))

		agent := h.agent(label)
		if agent.ID != grant.NameFor("bot", publicKey(label)) || agent.Name != "bot" {
			t.Errorf("the instance %s is %+v, want one of bot", label, agent)
		}
		if !agent.SharesCallsWith(h.agent("old")) || !slices.Equal(agent.Teams, []string{"billing"}) {
			t.Errorf("the instance %s is %+v, want the account of the others and their new team", label, agent)
		}
	}
}

func TestRevokingThePreviousLineKeepsTheAgent(t *testing.T) {
	h := duringARollout(t)
	h.denied(h.invites(botLine("v3")), grant.ReasonRotating)

	h.accepted(h.revokes("bot.previous"))
	h.turnedAway(h.works("old"), "has been revoked")
	h.turnedAway(h.joins("v1", grant.Agent, "late"), grant.ReasonInvitationRevoked)
	h.accepted(h.works("new"))
	h.wantAccountEnded("old", false)

	h.accepted(h.invites(botLine("v3")), h.joins("v3", grant.Agent, "newest"))
	h.accepted(h.works("new"), h.works("newest"))
}

func TestRevokingARotatedNameEndsBothLines(t *testing.T) {
	h := duringARollout(t)
	h.accepted(h.revokes("bot"))

	for line, label := range map[string]string{"v1": "old", "v2": "new"} {
		h.turnedAway(h.works(label), "has been revoked")
		h.turnedAway(h.joins(line, grant.Agent, "late"), grant.ReasonInvitationRevoked)
		h.wantAccountEnded(label, true)
	}
}

func TestARotationKeepsWhatRulesSelect(t *testing.T) {
	h := newGatehouse(t)
	h.accepted(h.invites(botLine("v1")))

	for _, c := range []struct {
		reason string
		change func(*grant.Invite)
	}{
		{grant.ReasonDiffers, func(next *grant.Invite) { next.Owner = "bank" }},
		{grant.ReasonDiffers, func(next *grant.Invite) { next.Teams = nil }},
		{grant.ReasonNameTaken, func(next *grant.Invite) { next.Reusable = false }},
	} {
		next := botLine("v2")
		c.change(&next)
		h.denied(h.invites(next), c.reason)
	}
}

func TestAnExpiredLineKeepsItsNameWhileAnInstanceRuns(t *testing.T) {
	h := duringARollout(t)
	h.now += grant.ValidMillis - 1
	h.accepted(h.renews("old"))
	h.now += grant.ValidMillis / 2

	// Only an instance of the previous line is left.
	other := botLine("v3")
	other.Owner = "bank"
	h.denied(h.invites(other), grant.ReasonDiffers)
	h.denied(h.invites(botLine("v3")), grant.ReasonRotating)

	h.accepted(h.releases("old"))
	h.accepted(h.invites(botLine("v3")), h.joins("v3", grant.Agent, "newest"))
	h.wantAccountEnded("old", false)
}
