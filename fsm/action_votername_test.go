package fsm_test

import (
	"testing"

	"github.com/bizra/bizra/protocol/grant"
)

// The region has the bootstrap voters a-1 to a-3, which have no grants.
func TestAnInvitedVoterGetsItsNameWhenItJoins(t *testing.T) {
	h := newGatehouse(t)
	h.admit(grant.Voter, "rack")
	h.admit(grant.Voter, "a-1")
	h.accepted(h.invites(grant.Invite{Name: "servers", Role: grant.Voter, Max: 2}))
	h.accepted(h.joins("servers", grant.Voter, "thief"))
	h.accepted(h.revokes("a-5"))
	h.accepted(h.joins("servers", grant.Voter, "server"))

	for label, want := range map[string]string{"rack": "rack", "a-1": "a-4", "thief": "a-5", "server": "a-6"} {
		g, err := h.view().Registry().GrantByKey(publicKey(label))
		if err != nil || g.Name != want {
			t.Errorf("the grant of %s is %+v, %v; want the name %s", label, g, err, want)
		}
	}
}
