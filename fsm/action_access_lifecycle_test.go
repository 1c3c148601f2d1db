package fsm_test

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

func wantGrantState(r *AccessRig, want grant.State, labels ...string) {
	r.T.Helper()
	for _, label := range labels {
		g, err := r.View().Registry().GrantByKey(PublicKey(label))
		if err != nil || g.StateAt(r.Now) != want {
			r.T.Errorf("the grant of %s is %+v, %v; want the state %q", label, g, err, want)
		}
	}
}

func TestAccessGrant_AcceptsOnlyIdenticalRetry(t *testing.T) {
	r := NewAccessRig(t)
	key := PublicKey("ada")
	first := grant.Item{Name: "ada", Role: grant.Reader, Key: key}
	r.MustAccept(r.AddGrantProof(first), r.AddGrantProof(first))

	for _, other := range []grant.Item{
		{Name: "bob", Role: grant.Reader, Key: key},
		{Name: "ada", Role: grant.ReadReplica, Key: key},
		{Name: "ada", Role: grant.Reader, Key: key, Kind: grant.KindToken},
	} {
		r.MustDenyWithEntry(r.AddGrantProof(other), "key-taken")
	}

	r.MustAccept(r.RevokeProof("ada"))
	r.MustDenyWithEntry(r.AddGrantProof(first), grant.ReasonRevoked)
}

func TestAccessGrant_IdentifiesGrantByNameAndKey(t *testing.T) {
	r := NewAccessRig(t)
	r.InviteAndJoin(grant.Voter, "ada")
	for _, ref := range []grant.Ref{{Name: "bob", Key: PublicKey("ada")}, {Name: "ada", Key: PublicKey("bob")}} {
		r.MustDenyWithEntry(r.AccessGrantProof(grant.Batch{Accept: []grant.Ref{ref}}), grant.ReasonUnknown)
		r.MustDenyWithEntry(r.OperatorProofBy(action.AccessRevoke, grant.RevokeData(r.Fed.Document, "a", ref)), grant.ReasonUnknown)
	}
}

func TestAccessGrant_OperatorLoginInBatchNeedsCosigners(t *testing.T) {
	r := NewAccessRig(t, fsmtest.TwoOperators)
	r.InviteAndJoin(grant.Voter, "server")
	server := []grant.Ref{r.GrantRef("server")}
	login := grant.Item{Role: grant.Operator, Key: PublicKey("login")}
	reader := grant.Item{Role: grant.Reader, Key: PublicKey("reader")}

	r.MustDenyWithEntry(r.AccessGrantProof(grant.Batch{Add: []grant.Item{login, reader}}), "operators-too-few")
	r.MustDenyWithEntry(r.AccessGrantProof(grant.Batch{Add: []grant.Item{login}, Accept: server}), "operators-too-few")
	r.MustAccept(r.AccessGrantProof(grant.Batch{Add: []grant.Item{reader}, Accept: server}))
}

func TestOperatorLogin_RequiresCurrentOperator(t *testing.T) {
	r := NewAccessRig(t, withLogin, func(d *federation.Document) {
		former := federation.Login{Operator: PublicKey("former"), Key: PublicKey("former-login")}
		d.Regions[0].Logins = append(d.Regions[0].Logins, former)
	})
	if g, err := r.View().Registry().GrantByKey(PublicKey("former-login")); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("genesis gave a former operator's login %+v, %v; want no grant", g, err)
	}

	item := grant.Item{Role: grant.Operator, Key: PublicKey("new"), Operator: PublicKey("former")}
	r.MustDenyWithEntry(r.AddGrantProof(item), grant.ReasonByDocument)

	setOperators(r, FirstOperator, "successor")
	wantGrantState(r, grant.Revoked, "login")
}

func TestAdopt_ActivatesAndRevokesRegionGrant(t *testing.T) {
	r := NewAccessRig(t, WithRecoveryKey)
	r.InviteAndJoin(grant.Region, "b")
	impostor := NewInvitee(grant.Region, "impostor")
	impostor.Label = "b"
	r.MustAccept(r.InviteProof(grant.Invite{Name: "impostor", Role: grant.Region}), r.JoinProofFor("impostor", impostor))

	r.Adopt(r.Fed.Next(addRegionB))
	wantGrantState(r, grant.Active, "b")
	wantGrantState(r, grant.Pending, "impostor")

	next := r.Fed.Next(KeepOnlyRegionA)
	proof := r.OperatorProofBy(action.FederationAdopt, next.Restarts(), "a-recovery")
	if rec := r.SubmitWithDocument(proof, next.Document.Canonical()); !rec.Accepted() {
		t.Fatalf("remove region b: %s", rec.Message())
	}
	r.Fed = next
	wantGrantState(r, grant.Revoked, "b")
}

func TestAdopt_LeavesFinalizedAndRevokedGrantsUnchanged(t *testing.T) {
	r := NewAccessRig(t)
	r.InviteAndJoin(grant.Region, "a") // with a second region, the documents would need a vote
	r.InviteAndJoin(grant.Reader, "reader")
	setOperators(r, FirstOperator, "successor")
	before := r.View().AccessVersion()

	setOperators(r, "successor", "successor", "colleague")
	wantGrantState(r, grant.Active, "a")
	wantGrantState(r, grant.Revoked, "reader")
	if got := r.View().AccessVersion(); got != before {
		t.Errorf("after an unrelated document the access version is %d, want %d", got, before)
	}
}

func TestJoin_RegionKeepsValidUnusedName(t *testing.T) {
	r := NewAccessRig(t)
	r.InviteAndJoin(grant.Reader, "taken")
	r.InviteAndJoin(grant.Reader, "freed")
	r.MustAccept(r.RevokeProof("freed"), r.InviteProof(grant.Invite{Name: "regions", Role: grant.Region, Max: 4}))

	for label, want := range map[string]bool{"new": true, "freed": true, "taken": false, "ada.approver": false} {
		region := NewInvitee(grant.Region, "key-of-"+label)
		region.Label = label
		r.MustAccept(r.JoinProofFor("regions", region))
		if g, err := r.View().Registry().GrantByKey(region.Key.Public()); err != nil || (g.Name == label) != want {
			t.Errorf("region %s joined as %+v, %v; want its own name: %t", label, g, err, want)
		}
	}
}

func TestJoin_OnlyIdenticalJoinIsRetry(t *testing.T) {
	r := NewAccessRig(t)
	r.InviteAndJoin(grant.Approver, "fay")
	r.MustAccept(r.InviteProof(grant.Invite{Name: "other", Role: grant.Approver}))
	changed := NewInvitee(grant.Approver, "fay")
	changed.Keys[grant.ApproverKey] = fsmtest.Key("another")

	r.MustDenyWithoutEntry(r.JoinProof("fay", grant.Approver, "fay"), grant.ReasonUnchanged)
	r.MustDenyWithoutEntry(r.JoinProofFor("fay", changed), "key-taken")
	r.MustDenyWithoutEntry(r.JoinProof("other", grant.Approver, "fay"), "key-taken")
}

func TestJoin_WithExpiredKey(t *testing.T) {
	for _, c := range []struct {
		was, next grant.Role
		reason    string
	}{
		{grant.Reader, grant.Reader, ""},
		{grant.Reader, grant.ReadReplica, "access-expired"},
		{grant.Workstation, grant.Workstation, "access-expired"},
	} {
		r := NewAccessRig(t)
		r.MustAccept(r.InviteProof(grant.Invite{Name: "old", Role: c.was, HoldMillis: 1}), r.JoinProof("old", c.was, "ada"))
		r.Now++
		r.MustAccept(r.InviteProof(grant.Invite{Name: "new", Role: c.next}))

		if got := r.Submit(r.JoinProof("new", c.next, "ada"))[0]; got.Reason != c.reason {
			t.Errorf("an expired %s joins as a %s: got the reason %q, want %q", c.was, c.next, got.Reason, c.reason)
		}
	}
}

func TestJoin_LapsedKeyReturnsOnlyAsSameAgent(t *testing.T) {
	r := NewAccessRig(t)
	r.JoinInstances("old")
	id := r.AgentByLabel("old").ID
	r.MustAccept(r.ReleaseProof("old"), r.JoinProof("pods", grant.Agent, "other")) // deletes the lapsed grant

	r.MustAccept(r.InviteProof(grant.Invite{Name: "desk", Role: grant.Workstation, Owner: "pods"}))
	r.MustDenyWithoutEntry(r.JoinProof("desk", grant.Workstation, "old"), "key-taken")

	// The operator gives the id to another key.
	r.MustAccept(
		r.OperatorProofBy(action.AgentRevoke, RegionData("agent_id", id)),
		r.InviteProof(grant.Invite{Name: id, Role: grant.Agent, Owner: "pods"}),
		r.JoinProof(id, grant.Agent, "new"),
	)
	r.MustDenyWithoutEntry(r.JoinProof("pods", grant.Agent, "old"), grant.ReasonRevoked)
}

func TestJoin_CannotTakeOverRegisteredAgent(t *testing.T) {
	r := NewAccessRig(t)
	r.MustAccept(
		r.OperatorProofBy(action.AgentRegister, RegisterData("bot", HexKey("bot"), "pods")),
		r.InviteProof(PodsInvitation(grant.Agent)),
	)
	forEve := grant.Invite{Name: "bot", Role: grant.Agent, Owner: "eve"}
	r.MustDenyWithoutEntry(r.JoinProof("pods", grant.Agent, "bot"), "key-taken")
	r.MustDenyWithEntry(r.InviteProof(forEve), grant.ReasonNameTaken)

	r.MustAccept(r.OperatorProofBy(action.AgentRevoke, RegionData("agent_id", "bot")), r.InviteProof(forEve))
	r.MustDenyWithoutEntry(r.JoinProof("bot", grant.Agent, "new"), "owner-differs")
}

func TestWorkstation_CannotRestoreRevokedKey(t *testing.T) {
	r := NewAccessRig(t)
	r.InviteAndJoin(grant.Workstation, "ada")
	r.MustAccept(
		r.RevokeProof("ada.approver"),
		r.OperatorProofBy(action.AgentRegister, RegisterData("ada.codex", HexKey("old"), "ada")),
		r.OperatorProofBy(action.AgentRevoke, RegionData("agent_id", "ada.codex")),
	)

	approver := r.DraftSigner("ada")(grant.ApproverDraft(r.Fed.Document, "a", PublicKey("ada"), fsmtest.Key("ada-approver")))
	r.MustDenyWithoutEntry(approver, "key-taken")
	r.MustDenyWithoutEntry(workstationRegisterProof(r, "ada", "ada.codex", "old"), "key-taken")

	// The id is free, because the revoked agent was not this workstation's.
	r.MustAccept(workstationRegisterProof(r, "ada", "ada.codex", "new"))
}

func TestLease_FixedTermCannotBeRenewedOrReleased(t *testing.T) {
	r := NewAccessRig(t)
	r.MustAccept(
		r.InviteProof(grant.Invite{Name: "guest", Role: grant.Reader, HoldMillis: Minute}),
		r.JoinProof("guest", grant.Reader, "guest"),
	)
	r.MustDenyWithoutEntry(r.RenewProof("guest"), grant.ReasonUnchanged)
	r.MustDenyWithoutEntry(r.ReleaseProof("guest"), grant.ReasonUnchanged)
}

func TestSelfRegistration_DeniesKeyWithOtherRole(t *testing.T) {
	r := NewAccessRig(t, fsmtest.OpenRegistration)
	r.InviteAndJoin(grant.Reader, "reader")
	for _, label := range []string{"a-1", "a-log", "reader"} {
		sender := r.Fed.Agent("new", r.Now)
		sender.Key = fsmtest.Key(label)
		proof := sender.Sign(action.SessionOpen, OpenData("s"), "")
		r.SubmitExpect(pci.RejectRoleViolation, proof)
		r.MustDenyWithoutEntry(proof, "bizra keygen")
	}
}
