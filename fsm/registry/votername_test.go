package registry_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

// The region has the bootstrap voters a-1 to a-3, which have no grants.
func TestVoterName_IsChosenAtJoin(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.InviteAndJoin(grant.Voter, "rack")
	r.MustAccept(r.InviteProof(grant.Invite{Name: "a-1", Role: grant.Voter}), r.JoinProof("a-1", grant.Voter, "namesake"))
	r.MustAccept(r.InviteProof(grant.Invite{Name: "servers", Role: grant.Voter, Max: 2}))
	r.MustAccept(r.JoinProof("servers", grant.Voter, "thief"))
	r.MustAccept(r.RevokeProof("a-5"))
	r.MustAccept(r.JoinProof("servers", grant.Voter, "server"))

	for label, want := range map[string]string{"rack": "rack", "namesake": "a-4", "thief": "a-5", "server": "a-6"} {
		g, err := r.View().Registry().GrantByKey(fsmrig.PublicKey(label))
		if err != nil || g.Name != want {
			t.Errorf("the grant of %s is %+v, %v; want the name %s", label, g, err, want)
		}
	}
}

func TestVoterName_IsDeniedToReadReplica(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	addReplicaProof := func(name string) *pci.Envelope {
		return r.AddGrantProof(grant.Item{Name: name, Role: grant.ReadReplica, Key: fsmrig.PublicKey("namesake")})
	}

	r.MustDenyWithEntry(addReplicaProof("a-1"), grant.ReasonNameTaken)
	r.MustDenyWithEntry(r.InviteProof(grant.Invite{Name: "a-2", Role: grant.ReadReplica}), grant.ReasonNameTaken)
	r.MustAccept(addReplicaProof("a-4"), r.InviteProof(grant.Invite{Name: "a-5", Role: grant.ReadReplica}))
}

func TestVoterName_SkipsRemovedBootstrapVoter(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.MustAccept(changeVoterProof(r, action.VoterRemove, "a-3"))
	r.MustAccept(r.InviteProof(grant.Invite{Name: "servers", Role: grant.Voter, Max: 2}))
	r.MustAccept(r.JoinProof("servers", grant.Voter, "server"))

	if g, err := r.View().Registry().GrantByKey(fsmrig.PublicKey("server")); err != nil || g.Name != "a-4" {
		t.Errorf("the grant is %+v, %v; want the name a-4", g, err)
	}
}

func TestVoterName_SearchIsBounded(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	for half := range 2 {
		var items []grant.Item
		for i := range 128 {
			name := fmt.Sprint("a-", 4+half*128+i)
			items = append(items, grant.Item{Name: name, Role: grant.Reader, Key: fsmrig.PublicKey(name)})
		}
		r.MustAccept(r.OperatorProofBy(action.AccessGrant, grant.Batch{Add: items}.Data(r.Fed.Document, "a")))
	}
	r.MustAccept(r.InviteProof(grant.Invite{Name: "servers", Role: grant.Voter, Max: 2}))
	r.MustAccept(r.JoinProof("servers", grant.Voter, "server"))

	want := grant.NameFor("a", fsmrig.PublicKey("server"))
	if g, err := r.View().Registry().GrantByKey(fsmrig.PublicKey("server")); err != nil || g.Name != want {
		t.Errorf("after 256 occupied names, the grant is %+v, %v; want the name %s", g, err, want)
	}
}

// After a readmission, the document no longer has the names of the lost voters.
func TestVoterName_CountsVotersThatDocumentDoesNotName(t *testing.T) {
	r := fsmrig.NewAccessRig(t, func(d *federation.Document) {
		d.Regions[0].Voters[1].Name = "lost-2"
		d.Regions[0].Voters[2].Name = "lost-3"
	})
	r.MustAccept(changeVoterProof(r, action.VoterRemove, "a-2"), changeVoterProof(r, action.VoterRemove, "a-3"))

	r.MustAccept(r.InviteProof(grant.Invite{Name: "servers", Role: grant.Voter, Max: 2}))
	r.MustAccept(r.JoinProof("servers", grant.Voter, "server"))
	if g, err := r.View().Registry().GrantByKey(fsmrig.PublicKey("server")); err != nil || g.Name != "a-4" {
		t.Errorf("the grant is %+v, %v; want the name a-4", g, err)
	}
}
