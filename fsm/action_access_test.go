package fsm_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

func (h *gatehouse) ref(name string) grant.Ref {
	h.t.Helper()
	g, err := h.view().Registry().Grant(name)
	if err != nil {
		h.t.Fatal(err)
	}
	return grant.Ref{Name: name, Key: g.Key}
}

func (h *gatehouse) grants(batch grant.Batch, signers ...string) *pci.Envelope {
	return h.operates(action.AccessGrant, batch.Data(h.fed.Document, "a"), signers...)
}

func (h *gatehouse) adds(item grant.Item, signers ...string) *pci.Envelope {
	return h.grants(grant.Batch{Add: []grant.Item{item}}, signers...)
}

func (h *gatehouse) accepts(name string, signers ...string) *pci.Envelope {
	return h.grants(grant.Batch{Accept: []grant.Ref{h.ref(name)}}, signers...)
}

func (h *gatehouse) revokes(name string, signers ...string) *pci.Envelope {
	return h.operates(action.AccessRevoke, grant.RevokeData(h.fed.Document, "a", h.ref(name)), signers...)
}

func (h *gatehouse) changesVoter(op, label string, signers ...string) *pci.Envelope {
	data := inMarket("op", op, "node", hexKey(label))
	if op == action.VoterAdd {
		data["name"] = label
	}
	return h.operates(action.RegionVoter, data, signers...)
}

// denied wants a denial with an entry that changes no grant.
func (h *gatehouse) denied(proof *pci.Envelope, reason string) {
	h.t.Helper()
	version := h.view().AccessVersion()
	rec := h.submit(proof)[0]
	if rec.Reason != reason || !rec.HasEntry || h.view().AccessVersion() != version {
		h.t.Errorf("%s: got %v (%s), has an entry: %t; want %s in an entry, and no change",
			rec.Action, rec.Code, rec.Reason, rec.HasEntry, reason)
	}
}

// withOperators returns the next document, in which region a has these operators.
func (h *gatehouse) withOperators(labels ...string) *fsmtest.Federation {
	return h.fed.Next(func(d *federation.Document) {
		d.Regions[0].Operators = nil
		for _, label := range labels {
			d.Regions[0].Operators = append(d.Regions[0].Operators, publicKey(label))
		}
		slices.SortFunc(d.Regions[0].Operators, federation.Key.Compare)
	})
}

// setOperators adopts a document with these operators, and revokes the grants of the others.
func (h *gatehouse) setOperators(signer string, labels ...string) {
	h.t.Helper()
	next := h.withOperators(labels...)

	var removals []entry.Removal
	for _, operator := range h.fed.Document.RemovedOperators(next.Document, "a") {
		removals = append(removals, entry.Removal{Operator: operator})
	}
	h.adoptsWith(next, signer, removals...)
}

func withLogin(d *federation.Document) {
	d.Regions[0].Logins = []federation.Login{{Operator: publicKey(firstOperator), Key: publicKey("login")}}
}

func TestRevokingAnInvitationEndsAllThatItAdmitted(t *testing.T) {
	h := newGatehouse(t)
	h.admit(grant.Workstation, "bystander")
	h.accepted(h.invites(grant.Invite{Name: "team", Role: grant.Workstation, Max: 3}), h.joins("team", grant.Workstation, "ada"))
	ada := grant.NameFor("team", publicKey("ada"))
	h.accepted(h.accepts(grant.ApproverName(ada)), h.registers("ada", ada+".codex", "codex"))

	h.accepted(h.works("codex"), h.joins("team", grant.Workstation, "bob"), h.revokes("team"), h.revokes("team"))
	h.wantRole("", "ada", "bob", "ada-approver")
	for _, label := range []string{"ada", "bob", "codex", "ada-approver"} {
		h.turnedAway(h.works(label), "has been revoked")
	}
	h.turnedAway(h.registers("ada", ada+".new", "new"), grant.ReasonRevoked)
	h.accepted(h.works("bystander"))

	// A thief uses an invitation while its revocation is on the way.
	h.accepted(h.invites(grant.Invite{Name: "once", Role: grant.Reader}))
	h.accepted(h.joins("once", grant.Reader, "thief"), h.revokes("once"))
	h.wantRole("", "thief")
}

func TestANameIsFreeOnceNothingDependsOnIt(t *testing.T) {
	h := newGatehouse(t)
	h.admit(grant.Workstation, "ada")
	h.accepted(
		h.invites(grant.Invite{Name: "unused", Role: grant.ReadReplica}),
		h.invites(grant.Invite{Name: "held", Role: grant.ReadReplica, Max: 2}),
		h.joins("held", grant.ReadReplica, "node"),
	)
	again := func(name string) *pci.Envelope {
		return h.invites(grant.Invite{Name: name, Role: grant.Workstation, Key: publicKey("line-new-" + name)})
	}

	h.denied(again("unused"), grant.ReasonNameTaken)
	h.now += grant.ValidMillis
	h.accepted(again("unused"), again("unused"))
	h.denied(again("held"), grant.ReasonNameTaken)
	h.denied(again("ada"), grant.ReasonNameTaken)

	h.accepted(h.revokes("ada"), again("ada"), h.joins("new-ada", grant.Workstation, "replacement"))
	h.accepted(h.works("replacement"))
	h.wantRole("", "ada")
}

func TestTokensAndKeysThatAnOperatorAdds(t *testing.T) {
	h := newGatehouse(t)
	token := grant.Item{Kind: grant.KindToken, Role: grant.Reader, Key: grant.HashToken("secret"), ValidMillis: minute}
	h.denied(h.grants(grant.Batch{Add: []grant.Item{token, {Role: grant.ReadReplica, Key: publicKey("a-1")}}}), "key-taken")
	if g, err := h.view().Registry().GrantByToken("secret"); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("a denied batch left %+v, %v; want nothing", g, err)
	}

	h.accepted(h.adds(token), h.adds(token))
	g, err := h.view().Registry().GrantByToken("secret")
	if err != nil || g.RoleAt(h.now+minute-1) != grant.Reader || g.RoleAt(h.now+minute) != "" {
		t.Errorf("the token is %+v, %v; want a reader for a minute", g, err)
	}
	if g, err := h.view().Registry().GrantByKey(token.Key); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("the token's hash, as a key, holds %+v, %v; want nothing", g, err)
	}
}

func TestOneActionChangesFewGrants(t *testing.T) {
	check.E2E(t)
	h := &gatehouse{rig: newRig(t, fsmtest.New(1, 1))}

	// Each invitation ends with all its holders, so the first five reach the limit.
	var invitations []grant.Ref
	for _, name := range []string{"a", "b", "c", "d", "e", "last"} {
		h.accepted(h.invites(grant.Invite{Name: name, Role: grant.ReadReplica, Max: grant.HoldersMax}))
		invitations = append(invitations, h.ref(name))
	}
	for i := range grant.ChangesMax - 5 {
		h.accepted(h.joins(invitations[i%5].Name, grant.ReadReplica, fmt.Sprint("node", i)))
	}

	revokes := func() *pci.Envelope {
		return h.operates(action.AccessRevoke, grant.RevokeData(h.fed.Document, "a", invitations...))
	}
	h.denied(revokes(), grant.ReasonChanges)
	h.accepted(h.revokes(grant.NameFor("a", publicKey("node0"))), revokes())
}

func TestAVotersGrantFollowsItsVote(t *testing.T) {
	h := newGatehouse(t)
	h.admit(grant.Reader, "reader")
	h.admit(grant.Voter, "refused")
	h.admit(grant.Voter, "server")
	h.accepted(h.invites(pods(grant.ReadReplica)), h.joins("pods", grant.ReadReplica, "pod"), h.revokes("refused"))
	h.denied(h.changesVoter(action.VoterAdd, "refused"), grant.ReasonRevoked)
	h.denied(h.changesVoter(action.VoterAdd, "reader"), "key-taken")
	h.denied(h.changesVoter(action.VoterAdd, "line-pods"), "key-taken")

	h.accepted(h.changesVoter(action.VoterAdd, "server"), h.changesVoter(action.VoterAdd, "pod"), h.revokes("pods"))
	h.denied(h.revokes("server"), grant.ReasonVotes)
	h.setOperators(firstOperator, "successor")
	h.now += grant.LeaseMillis
	h.wantRole(grant.Voter, "server", "pod")

	h.accepted(h.changesVoter(action.VoterRemove, "server", "successor"))
	h.wantRole("", "server")
}

func TestADocumentAcceptsOperatorsAndRegions(t *testing.T) {
	h := newGatehouse(t)
	h.admit(grant.Operator, "a") // brings the key of the present operator, which may be stolen
	h.accepted(
		h.invites(grant.Invite{Name: "people", Role: grant.Operator, Max: 2}),
		h.joins("people", grant.Operator, "bob"), h.joins("people", grant.Operator, "eve"),
		h.invites(grant.Invite{Name: "regions", Role: grant.Region, Max: 2}),
		h.joins("regions", grant.Region, "b"), h.joins("regions", grant.Region, "c"),
	)
	h.denied(h.accepts(grant.NameFor("people", publicKey("bob"))), grant.ReasonByDocument)
	h.denied(h.accepts("b"), grant.ReasonByDocument)

	h.setOperators(firstOperator, firstOperator, "bob-operator")
	h.wantRole("", "a", "eve")
	h.accepted(h.revokes("people"))
	h.wantRole(grant.Operator, "bob")

	h.adopt(h.fed.Next(func(d *federation.Document) {
		joins := fsmtest.New(2, 1).Document.Regions[1]
		joins.Generation = d.Version
		d.Regions = append(d.Regions, joins)
	}))
	for name, want := range map[string]grant.State{"b": grant.Active, "c": grant.Pending} {
		if g, err := h.view().Registry().Grant(name); err != nil || g.State != want || g.RoleAt(h.now) != "" {
			t.Errorf("after region b has joined, %s is %+v, %v; want %s, without a role", name, g, err, want)
		}
	}
	h.denied(h.revokes("b"), grant.ReasonByDocument)
}

func TestOneOperatorNeitherAddsNorLocksOutAnother(t *testing.T) {
	const few = "operators-too-few"
	h := newGatehouse(t, fsmtest.TwoOperators, withLogin)
	for _, kind := range []grant.Kind{grant.KindKey, grant.KindToken} {
		item := grant.Item{Name: string(kind), Kind: kind, Role: grant.Operator, Key: publicKey(string(kind))}
		h.denied(h.adds(item), few)
		h.accepted(h.adds(item, firstOperator, "a-bob"))
	}

	h.admit(grant.Operator, "a")
	h.denied(h.accepts("a"), few)
	h.accepted(h.accepts("a", "a-eve", "a-bob"))

	seeded := outcome.OperatorID(publicKey(firstOperator))
	for _, name := range []string{"key", "token", "a", seeded} {
		h.denied(h.revokes(name, "a-eve"), few)
		h.denied(h.adds(grant.Item{Name: name, Role: grant.ReadReplica, Key: publicKey("squatter")}, "a-eve"), grant.ReasonNameTaken)
	}

	invitation := grant.RevokeData(h.fed.Document, "a", grant.Ref{Name: "a", Key: publicKey("line-a")})
	h.accepted(h.operates(action.AccessRevoke, invitation, "a-eve"))
	h.accepted(
		h.operates(action.AgentRegister, register("person", hexKey("login"), "person")),
		h.operates(action.AgentRevoke, inMarket("agent_id", "person"), "a-eve"),
	)
	h.wantRole(grant.Operator, "key", "a", "login")

	h.accepted(h.revokes("a"), h.revokes(seeded, "a-eve", "a-bob"))
	h.wantRole("", "a", "login")
}

func TestNobodyGetsALoginInAnotherOperatorsName(t *testing.T) {
	h := newGatehouse(t)
	h.setOperators(firstOperator, firstOperator, "stolen")
	for _, kind := range []grant.Kind{grant.KindKey, grant.KindToken} {
		item := grant.Item{Kind: kind, Role: grant.Operator, Key: publicKey(string(kind))}
		item.Operator = publicKey(firstOperator)
		h.denied(h.adds(item, "stolen"), grant.ReasonConsent)
		h.accepted(h.adds(item, "stolen", firstOperator))
	}
}

func TestAccessProofsAreForOneLedger(t *testing.T) {
	h := newGatehouse(t)
	invite := h.invites(pods(grant.ReadReplica))
	join := h.joins("pods", grant.ReadReplica, "pod")

	for _, change := range []func(*federation.Document){
		func(d *federation.Document) { d.Name = "twin" },
		func(d *federation.Document) { d.Regions[0].LogKey = publicKey("another log") },
	} {
		twin := newGatehouse(t, change)
		twin.turnedAway(invite, grant.ReasonLedger)
		twin.accepted(twin.invites(pods(grant.ReadReplica)))
		twin.turnedAway(join, grant.ReasonLedger)
	}

	elsewhere := grant.Invite{Role: grant.ReadReplica, Key: publicKey("line")}.Data(h.fed.Document, "b")
	h.turnedAway(h.operates(action.AccessInvite, elsewhere), "was sent to region")
	h.accepted(invite, join)
}

func TestRecovery_ClosesInvitationsUnlessReusable(t *testing.T) {
	h := newGatehouse(t)
	h.accepted(h.invites(pods(grant.ReadReplica)), h.joins("pods", grant.ReadReplica, "pod"))
	h.accepted(h.invites(grant.Invite{Name: "counted", Role: grant.ReadReplica, Max: 5}))
	lost := h.invites(grant.Invite{Name: "lost", Role: grant.Reader})

	next := nextGeneration(h.fed)
	proof := h.recovers(next, publicKey("a-1"), func(map[string]any) {})
	if rec := h.offer(proof, next.Document.Canonical()); !rec.Accepted() {
		t.Fatalf("recover: %s", rec.Message())
	}
	h.fed = next

	h.turnedAway(lost, grant.ReasonLedger)
	h.turnedAway(h.joins("counted", grant.ReadReplica, "other"), grant.ReasonInvitationClosed)
	h.wantRole(grant.ReadReplica, "pod")

	// The revocation of a reusable invitation may be among the lost entries.
	h.turnedAway(h.joins("pods", grant.ReadReplica, "new"), documents.ReasonRecovered)
	h.accepted(h.reopens(h.generation()), h.joins("pods", grant.ReadReplica, "new"))
	h.turnedAway(h.joins("counted", grant.ReadReplica, "other"), grant.ReasonInvitationClosed)

	h.accepted(h.revokes("pods"))
	h.wantRole("", "pod")
}

func TestInvitationsThatAreMalformed(t *testing.T) {
	h := newGatehouse(t)
	for says, invite := range map[string]grant.Invite{
		"can be reusable":         {Role: grant.Voter, Reusable: true},
		"data.max is not allowed": {Role: grant.Agent, Reusable: true, Max: 3},
		"data.max":                {Role: grant.ReadReplica, Max: grant.HoldersMax + 1},
		"ten years":               {Role: grant.ReadReplica, ValidMillis: grant.DurationMillisMax + 1},
		"hold_ms":                 {Role: grant.Operator, HoldMillis: 1},
		"must be one of":          {Role: "king"},
		"lowercase":               {Role: grant.Workstation, Name: "ada.codex"},
		"the word operator":       {Role: grant.Agent, Name: "operator"},
		"data.owner":              {Role: grant.Agent, Owner: "a\nb"},
	} {
		h.turnedAway(h.invites(invite), says)
	}
	h.turnedAway(h.adds(grant.Item{Role: grant.ReadReplica}), "not all zero")

	tooMany := slices.Repeat([]grant.Item{{Role: grant.ReadReplica, Key: publicKey("node")}}, grant.BatchMax+1)
	h.turnedAway(h.grants(grant.Batch{Add: tooMany}), "add")
	h.accepted(h.grants(grant.Batch{Add: tooMany[1:]}))
}
