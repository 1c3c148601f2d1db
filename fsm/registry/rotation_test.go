package registry_test

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
)

// botInvitation returns a reusable invitation for the agent "bot". [fsmrig.AccessRig.JoinProof] knows it by its label.
func botInvitation(label string) grant.Invite {
	return grant.Invite{
		Name:     "bot",
		Role:     grant.Agent,
		Key:      fsmrig.PublicKey("line-" + label),
		Owner:    "shop",
		Teams:    []string{"support"},
		Reusable: true,
	}
}

// newRigInRotation returns a region in which the instances "old" and "new" have joined with the invitations "v1" and
// "v2".
func newRigInRotation(t *testing.T) *fsmrig.AccessRig {
	t.Helper()
	r := fsmrig.NewAccessRig(t)
	r.MustAccept(r.InviteProof(botInvitation("v1")), r.JoinProof("v1", grant.Agent, "old"))
	r.MustAccept(r.InviteProof(botInvitation("v2")), r.JoinProof("v2", grant.Agent, "new"))
	return r
}

func TestRotation_BothInvitationsAdmitSameAgent(t *testing.T) {
	r := newRigInRotation(t)
	r.MustAccept(r.JoinProof("v1", grant.Agent, "late"))
	r.MustAccept(r.OperatorProofBy(action.AgentTeams, fsmrig.RegionData("agent_id", "bot", "teams", []string{"billing"})))

	for _, label := range []string{"old", "new", "late"} {
		r.MustAccept(r.OpenSessionProof(label))

		agent := r.AgentByLabel(label)
		if agent.ID != grant.NameFor("bot", fsmrig.PublicKey(label)) || agent.Name != "bot" {
			t.Errorf("the instance %s is %+v, want one of bot", label, agent)
		}
		if !agent.SharesCallsWith(r.AgentByLabel("old")) || !slices.Equal(agent.Teams, []string{"billing"}) {
			t.Errorf("the instance %s is %+v, want the account of the others and their new team", label, agent)
		}
	}
}

func wantAccountEnded(r *fsmrig.AccessRig, label string, want bool) {
	r.T.Helper()
	if ended, err := r.View().Registry().AccountEnded(r.AgentByLabel(label)); err != nil || ended != want {
		r.T.Errorf("the account of %s has ended: %t (%v), want %t", label, ended, err, want)
	}
}

func TestRotation_RevokingPreviousInvitationKeepsAgent(t *testing.T) {
	r := newRigInRotation(t)
	r.MustDenyWithEntry(r.InviteProof(botInvitation("v3")), grant.ReasonRotating)

	r.MustAccept(r.RevokeProof("bot.previous"))
	r.MustDenyWithoutEntry(r.OpenSessionProof("old"), "has been revoked")
	r.MustDenyWithoutEntry(r.JoinProof("v1", grant.Agent, "late"), grant.ReasonInvitationRevoked)
	r.MustAccept(r.OpenSessionProof("new"))
	wantAccountEnded(r, "old", false)

	r.MustAccept(r.InviteProof(botInvitation("v3")), r.JoinProof("v3", grant.Agent, "newest"))
	r.MustAccept(r.OpenSessionProof("new"), r.OpenSessionProof("newest"))
}

func TestRotation_RevokingNameEndsBothInvitations(t *testing.T) {
	r := newRigInRotation(t)
	r.MustAccept(r.RevokeProof("bot"))

	for line, label := range map[string]string{"v1": "old", "v2": "new"} {
		r.MustDenyWithoutEntry(r.OpenSessionProof(label), "has been revoked")
		r.MustDenyWithoutEntry(r.JoinProof(line, grant.Agent, "late"), grant.ReasonInvitationRevoked)
		wantAccountEnded(r, label, true)
	}
}

func TestRotation_MustKeepOwnerAndTeams(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.MustAccept(r.InviteProof(botInvitation("v1")))

	for _, c := range []struct {
		reason string
		change func(*grant.Invite)
	}{
		{grant.ReasonDiffers, func(next *grant.Invite) { next.Owner = "bank" }},
		{grant.ReasonDiffers, func(next *grant.Invite) { next.Teams = nil }},
		{grant.ReasonNameTaken, func(next *grant.Invite) { next.Reusable = false }},
	} {
		next := botInvitation("v2")
		c.change(&next)
		r.MustDenyWithEntry(r.InviteProof(next), c.reason)
	}
}

func TestRotation_ExpiredInvitationKeepsNameWhileInstanceRuns(t *testing.T) {
	r := newRigInRotation(t)
	r.Now += grant.ValidMillis - 1
	r.MustAccept(r.RenewProof("old"))
	r.Now += grant.ValidMillis / 2

	// Only an instance of the previous invitation is left.
	other := botInvitation("v3")
	other.Owner = "bank"
	r.MustDenyWithEntry(r.InviteProof(other), grant.ReasonDiffers)
	r.MustDenyWithEntry(r.InviteProof(botInvitation("v3")), grant.ReasonRotating)

	r.MustAccept(r.ReleaseProof("old"))
	r.MustAccept(r.InviteProof(botInvitation("v3")), r.JoinProof("v3", grant.Agent, "newest"))
	wantAccountEnded(r, "old", false)
}
