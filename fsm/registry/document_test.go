package registry_test

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

func TestAdopt_AcceptsPendingOperatorsAndRegions(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.InviteAndJoin(grant.Operator, "a") // brings the key of the present operator, which may be stolen
	r.MustAccept(
		r.InviteProof(grant.Invite{Name: "people", Role: grant.Operator, Max: 2}),
		r.JoinProof("people", grant.Operator, "bob"), r.JoinProof("people", grant.Operator, "eve"),
		r.InviteProof(grant.Invite{Name: "regions", Role: grant.Region, Max: 2}),
		r.JoinProof("regions", grant.Region, "b"), r.JoinProof("regions", grant.Region, "c"),
	)
	r.MustDenyWithEntry(acceptProof(r, grant.NameFor("people", fsmrig.PublicKey("bob"))), grant.ReasonByDocument)
	r.MustDenyWithEntry(acceptProof(r, "b"), grant.ReasonByDocument)

	setOperators(r, fsmrig.FirstOperator, fsmrig.FirstOperator, "bob-operator")
	wantRole(r, "", "a", "eve")
	r.MustAccept(r.RevokeProof("people"))
	wantRole(r, grant.Operator, "bob")
	wantIssuer(r, "bob-operator", grant.NameFor("people", fsmrig.PublicKey("bob")))

	r.Adopt(r.Fed.Next(func(d *federation.Document) {
		joins := fsmtest.New(2, 1).Document.Regions[1]
		joins.Generation = d.Version
		d.Regions = append(d.Regions, joins)
	}))
	for name, want := range map[string]grant.State{"b": grant.Active, "c": grant.Pending} {
		if g, err := r.View().Registry().Grant(name); err != nil || g.State != want || g.RoleAt(r.Now) != "" {
			t.Errorf("after region b has joined, %s is %+v, %v; want %s, without a role", name, g, err, want)
		}
	}
	r.MustDenyWithEntry(r.RevokeProof("b"), grant.ReasonByDocument)
}

func addRegionB(d *federation.Document) {
	b := fsmtest.New(2, 1).Document.Regions[1]
	b.Generation = d.Version
	d.Regions = append(d.Regions, b)
}

func TestAdopt_ActivatesAndRevokesRegionGrant(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmrig.WithRecoveryKey)
	r.InviteAndJoin(grant.Region, "b")
	impostor := fsmrig.NewInvitee(grant.Region, "impostor")
	impostor.Label = "b"
	r.MustAccept(r.InviteProof(grant.Invite{Name: "impostor", Role: grant.Region}), r.JoinProofFor("impostor", impostor))

	r.Adopt(r.Fed.Next(addRegionB))
	wantGrantState(r, grant.Active, "b")
	wantGrantState(r, grant.Pending, "impostor")

	next := r.Fed.Without("b")
	proof := r.OperatorProofBy(action.FederationAdopt, next.Restarts(), "a-recovery")
	if rec := r.SubmitWithDocument(proof, next.Document.Canonical()); !rec.Accepted() {
		t.Fatalf("remove region b: %s", rec.Message())
	}
	r.Fed = next
	wantGrantState(r, grant.Revoked, "b")
}

func TestAdopt_LeavesFinalizedAndRevokedGrantsUnchanged(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.InviteAndJoin(grant.Region, "a") // with a second region, the documents would need a vote
	r.InviteAndJoin(grant.Reader, "reader")
	setOperators(r, fsmrig.FirstOperator, "successor")
	before := r.View().AccessVersion()

	setOperators(r, "successor", "successor", "colleague")
	wantGrantState(r, grant.Active, "a")
	wantGrantState(r, grant.Revoked, "reader")
	if got := r.View().AccessVersion(); got != before {
		t.Errorf("after an unrelated document the access version is %d, want %d", got, before)
	}
}

func TestOperatorLogin_RequiresCurrentOperator(t *testing.T) {
	r := fsmrig.NewAccessRig(t, withLogin, func(d *federation.Document) {
		former := federation.Login{Operator: fsmrig.PublicKey("former"), Key: fsmrig.PublicKey("former-login")}
		d.Regions[0].Logins = append(d.Regions[0].Logins, former)
	})
	if g, err := r.View().Registry().GrantByKey(fsmrig.PublicKey("former-login")); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("genesis gave a former operator's login %+v, %v; want no grant", g, err)
	}

	item := grant.Item{Role: grant.Operator, Key: fsmrig.PublicKey("new"), Operator: fsmrig.PublicKey("former")}
	r.MustDenyWithEntry(r.AddGrantProof(item), grant.ReasonByDocument)

	setOperators(r, fsmrig.FirstOperator, "successor")
	wantGrantState(r, grant.Revoked, "login")
}
