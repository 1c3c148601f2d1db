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

func (h *gatehouse) wantGrantState(want grant.State, labels ...string) {
	h.t.Helper()
	for _, label := range labels {
		g, err := h.view().Registry().GrantByKey(publicKey(label))
		if err != nil || g.StateAt(h.now) != want {
			h.t.Errorf("the grant of %s is %+v, %v; want the state %q", label, g, err, want)
		}
	}
}

func TestOnlyAnEqualGrantIsARetry(t *testing.T) {
	h := newGatehouse(t)
	key := publicKey("ada")
	first := grant.Item{Name: "ada", Role: grant.Reader, Key: key}
	h.accepted(h.adds(first), h.adds(first))

	for _, other := range []grant.Item{
		{Name: "bob", Role: grant.Reader, Key: key},
		{Name: "ada", Role: grant.ReadReplica, Key: key},
		{Name: "ada", Role: grant.Reader, Key: key, Kind: grant.KindToken},
	} {
		h.denied(h.adds(other), "key-taken")
	}

	h.accepted(h.revokes("ada"))
	h.denied(h.adds(first), grant.ReasonRevoked)
}

func TestAGrantIsIdentifiedByNameAndKey(t *testing.T) {
	h := newGatehouse(t)
	h.admit(grant.Voter, "ada")
	for _, ref := range []grant.Ref{{Name: "bob", Key: publicKey("ada")}, {Name: "ada", Key: publicKey("bob")}} {
		h.denied(h.grants(grant.Batch{Accept: []grant.Ref{ref}}), grant.ReasonUnknown)
		h.denied(h.operates(action.AccessRevoke, grant.RevokeData(h.fed.Document, "a", ref)), grant.ReasonUnknown)
	}
}

func TestABatchCannotHideAnOperatorLogin(t *testing.T) {
	h := newGatehouse(t, fsmtest.TwoOperators)
	h.admit(grant.Voter, "server")
	server := []grant.Ref{h.ref("server")}
	login := grant.Item{Role: grant.Operator, Key: publicKey("login")}
	reader := grant.Item{Role: grant.Reader, Key: publicKey("reader")}

	h.denied(h.grants(grant.Batch{Add: []grant.Item{login, reader}}), "operators-too-few")
	h.denied(h.grants(grant.Batch{Add: []grant.Item{login}, Accept: server}), "operators-too-few")
	h.accepted(h.grants(grant.Batch{Add: []grant.Item{reader}, Accept: server}))
}

func TestOnlyACurrentOperatorHasALogin(t *testing.T) {
	h := newGatehouse(t, withLogin, func(d *federation.Document) {
		former := federation.Login{Operator: publicKey("former"), Key: publicKey("former-login")}
		d.Regions[0].Logins = append(d.Regions[0].Logins, former)
	})
	if g, err := h.view().Registry().GrantByKey(publicKey("former-login")); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("genesis gave a former operator's login %+v, %v; want no grant", g, err)
	}

	item := grant.Item{Role: grant.Operator, Key: publicKey("new"), Operator: publicKey("former")}
	h.denied(h.adds(item), grant.ReasonByDocument)

	h.setOperators(firstOperator, "successor")
	h.wantGrantState(grant.Revoked, "login")
}

func TestARegionsGrantFollowsTheDocument(t *testing.T) {
	h := newGatehouse(t, withRecoveryKeyOfA)
	h.admit(grant.Region, "b")
	impostor := newcomer(grant.Region, "impostor")
	impostor.Label = "b"
	h.accepted(h.invites(grant.Invite{Name: "impostor", Role: grant.Region}), h.joinsWith("impostor", impostor))

	h.adopt(h.fed.Next(addsRegionB))
	h.wantGrantState(grant.Active, "b")
	h.wantGrantState(grant.Pending, "impostor")

	next := h.fed.Next(removesRegionB)
	proof := h.operates(action.FederationAdopt, next.Restarts(), "a-recovery")
	if rec := h.offer(proof, next.Document.Canonical()); !rec.Accepted() {
		t.Fatalf("remove region b: %s", rec.Message())
	}
	h.fed = next
	h.wantGrantState(grant.Revoked, "b")
}

func TestALaterDocumentLeavesSettledAndRevokedGrantsAlone(t *testing.T) {
	h := newGatehouse(t)
	h.admit(grant.Region, "a") // with a second region, the documents would need a vote
	h.admit(grant.Reader, "reader")
	h.setOperators(firstOperator, "successor")
	before := h.view().AccessVersion()

	h.setOperators("successor", "successor", "colleague")
	h.wantGrantState(grant.Active, "a")
	h.wantGrantState(grant.Revoked, "reader")
	if got := h.view().AccessVersion(); got != before {
		t.Errorf("after an unrelated document the access version is %d, want %d", got, before)
	}
}

func TestARegionGetsItsNameIfThatIsValidAndFree(t *testing.T) {
	h := newGatehouse(t)
	h.admit(grant.Reader, "taken")
	h.admit(grant.Reader, "freed")
	h.accepted(h.revokes("freed"), h.invites(grant.Invite{Name: "regions", Role: grant.Region, Max: 4}))

	for label, want := range map[string]bool{"new": true, "freed": true, "taken": false, "ada.approver": false} {
		region := newcomer(grant.Region, "key-of-"+label)
		region.Label = label
		h.accepted(h.joinsWith("regions", region))
		if g, err := h.view().Registry().GrantByKey(region.Key.Public()); err != nil || (g.Name == label) != want {
			t.Errorf("region %s joined as %+v, %v; want its own name: %t", label, g, err, want)
		}
	}
}

func TestOnlyAnEqualJoinIsARetry(t *testing.T) {
	h := newGatehouse(t)
	h.admit(grant.Approver, "fay")
	h.accepted(h.invites(grant.Invite{Name: "other", Role: grant.Approver}))
	changed := newcomer(grant.Approver, "fay")
	changed.Keys[grant.ApproverKey] = fsmtest.Key("another")

	h.turnedAway(h.joins("fay", grant.Approver, "fay"), grant.ReasonUnchanged)
	h.turnedAway(h.joinsWith("fay", changed), "key-taken")
	h.turnedAway(h.joins("other", grant.Approver, "fay"), "key-taken")
}

func TestWhichExpiredKeysCanJoinAgain(t *testing.T) {
	for _, c := range []struct {
		was, next grant.Role
		reason    string
	}{
		{grant.Reader, grant.Reader, ""},
		{grant.Reader, grant.ReadReplica, "access-expired"},
		{grant.Workstation, grant.Workstation, "access-expired"},
	} {
		h := newGatehouse(t)
		h.accepted(h.invites(grant.Invite{Name: "old", Role: c.was, HoldMillis: 1}), h.joins("old", c.was, "ada"))
		h.now++
		h.accepted(h.invites(grant.Invite{Name: "new", Role: c.next}))

		if got := h.submit(h.joins("new", c.next, "ada"))[0]; got.Reason != c.reason {
			t.Errorf("an expired %s joins as a %s: got the reason %q, want %q", c.was, c.next, got.Reason, c.reason)
		}
	}
}

func TestALapsedKeyReturnsOnlyAsTheSameAgent(t *testing.T) {
	h := newGatehouse(t)
	h.replicas("old")
	id := h.agent("old").ID
	h.accepted(h.releases("old"), h.joins("pods", grant.Agent, "other")) // deletes the lapsed grant

	h.accepted(h.invites(grant.Invite{Name: "desk", Role: grant.Workstation, Owner: "pods"}))
	h.turnedAway(h.joins("desk", grant.Workstation, "old"), "key-taken")

	// The operator gives the id to another key.
	h.accepted(
		h.operates(action.AgentRevoke, inMarket("agent_id", id)),
		h.invites(grant.Invite{Name: id, Role: grant.Agent, Owner: "pods"}),
		h.joins(id, grant.Agent, "new"),
	)
	h.turnedAway(h.joins("pods", grant.Agent, "old"), grant.ReasonRevoked)
}

func TestAJoinCannotTakeOverARegisteredAgent(t *testing.T) {
	h := newGatehouse(t)
	h.accepted(
		h.operates(action.AgentRegister, register("bot", hexKey("bot"), "pods")),
		h.invites(pods(grant.Agent)),
	)
	forEve := grant.Invite{Name: "bot", Role: grant.Agent, Owner: "eve"}
	h.turnedAway(h.joins("pods", grant.Agent, "bot"), "key-taken")
	h.denied(h.invites(forEve), grant.ReasonNameTaken)

	h.accepted(h.operates(action.AgentRevoke, inMarket("agent_id", "bot")), h.invites(forEve))
	h.turnedAway(h.joins("bot", grant.Agent, "new"), "owner-differs")
}

func TestAWorkstationCannotBringBackARevokedKey(t *testing.T) {
	h := newGatehouse(t)
	h.admit(grant.Workstation, "ada")
	h.accepted(
		h.revokes("ada.approver"),
		h.operates(action.AgentRegister, register("ada.codex", hexKey("old"), "ada")),
		h.operates(action.AgentRevoke, inMarket("agent_id", "ada.codex")),
	)

	approver := h.by("ada")(grant.ApproverDraft(h.fed.Document, "a", publicKey("ada"), fsmtest.Key("ada-approver")))
	h.turnedAway(approver, "key-taken")
	h.turnedAway(h.registers("ada", "ada.codex", "old"), "key-taken")

	// The id is free, because the revoked agent was not this workstation's.
	h.accepted(h.registers("ada", "ada.codex", "new"))
}

func TestAFixedTermIsNotALease(t *testing.T) {
	h := newGatehouse(t)
	h.accepted(
		h.invites(grant.Invite{Name: "guest", Role: grant.Reader, HoldMillis: minute}),
		h.joins("guest", grant.Reader, "guest"),
	)
	h.turnedAway(h.renews("guest"), grant.ReasonUnchanged)
	h.turnedAway(h.releases("guest"), grant.ReasonUnchanged)
}

func TestAKeyWithAnotherRoleCannotRegisterItself(t *testing.T) {
	h := newGatehouse(t, fsmtest.OpenRegistration)
	h.admit(grant.Reader, "reader")
	for _, label := range []string{"a-1", "a-log", "reader"} {
		sender := h.fed.Agent("new", h.now)
		sender.Key = fsmtest.Key(label)
		proof := sender.Sign(action.SessionOpen, open("s"), "")
		h.want(pci.RejectRoleViolation, proof)
		h.turnedAway(proof, "bizra keygen")
	}
}
