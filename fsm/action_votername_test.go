package fsm_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
)

// The region has the bootstrap voters a-1 to a-3, which have no grants.
func TestAnInvitedVoterGetsItsNameWhenItJoins(t *testing.T) {
	h := newGatehouse(t)
	h.admit(grant.Voter, "rack")
	h.accepted(h.invites(grant.Invite{Name: "a-1", Role: grant.Voter}), h.joins("a-1", grant.Voter, "namesake"))
	h.accepted(h.invites(grant.Invite{Name: "servers", Role: grant.Voter, Max: 2}))
	h.accepted(h.joins("servers", grant.Voter, "thief"))
	h.accepted(h.revokes("a-5"))
	h.accepted(h.joins("servers", grant.Voter, "server"))

	for label, want := range map[string]string{"rack": "rack", "namesake": "a-4", "thief": "a-5", "server": "a-6"} {
		g, err := h.view().Registry().GrantByKey(publicKey(label))
		if err != nil || g.Name != want {
			t.Errorf("the grant of %s is %+v, %v; want the name %s", label, g, err, want)
		}
	}
}

func TestAReadReplicaCannotHaveAVotersName(t *testing.T) {
	h := newGatehouse(t)
	adds := func(name string) *pci.Envelope {
		return h.adds(grant.Item{Name: name, Role: grant.ReadReplica, Key: publicKey("namesake")})
	}

	h.denied(adds("a-1"), grant.ReasonNameTaken)
	h.denied(h.invites(grant.Invite{Name: "a-2", Role: grant.ReadReplica}), grant.ReasonNameTaken)
	h.accepted(adds("a-4"), h.invites(grant.Invite{Name: "a-5", Role: grant.ReadReplica}))
}

func TestAnInvitedVoterDoesNotGetARemovedBootstrapVotersName(t *testing.T) {
	h := newGatehouse(t)
	h.accepted(h.changesVoter(action.VoterRemove, "a-3"))
	h.accepted(h.invites(grant.Invite{Name: "servers", Role: grant.Voter, Max: 2}))
	h.accepted(h.joins("servers", grant.Voter, "server"))

	if g, err := h.view().Registry().GrantByKey(publicKey("server")); err != nil || g.Name != "a-4" {
		t.Errorf("the grant is %+v, %v; want the name a-4", g, err)
	}
}

func TestTheSearchForAVotersNameIsBounded(t *testing.T) {
	h := newGatehouse(t)
	for half := range 2 {
		var items []grant.Item
		for i := range 128 {
			name := fmt.Sprint("a-", 4+half*128+i)
			items = append(items, grant.Item{Name: name, Role: grant.Reader, Key: publicKey(name)})
		}
		h.accepted(h.operates(action.AccessGrant, grant.Batch{Add: items}.Data(h.fed.Document, "a")))
	}
	h.accepted(h.invites(grant.Invite{Name: "servers", Role: grant.Voter, Max: 2}))
	h.accepted(h.joins("servers", grant.Voter, "server"))

	want := grant.NameFor("a", publicKey("server"))
	if g, err := h.view().Registry().GrantByKey(publicKey("server")); err != nil || g.Name != want {
		t.Errorf("after 256 occupied names, the grant is %+v, %v; want the name %s", g, err, want)
	}
}
