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

func (r *AccessRig) GrantRef(name string) grant.Ref {
	r.T.Helper()
	g, err := r.View().Registry().Grant(name)
	if err != nil {
		r.T.Fatal(err)
	}
	return grant.Ref{Name: name, Key: g.Key}
}

func (r *AccessRig) AccessGrantProof(batch grant.Batch, signers ...string) *pci.Envelope {
	return r.OperatorProofBy(action.AccessGrant, batch.Data(r.Fed.Document, "a"), signers...)
}

func (r *AccessRig) AddGrantProof(item grant.Item, signers ...string) *pci.Envelope {
	return r.AccessGrantProof(grant.Batch{Add: []grant.Item{item}}, signers...)
}

func acceptProof(r *AccessRig, name string, signers ...string) *pci.Envelope {
	return r.AccessGrantProof(grant.Batch{Accept: []grant.Ref{r.GrantRef(name)}}, signers...)
}

func (r *AccessRig) RevokeProof(name string, signers ...string) *pci.Envelope {
	return r.OperatorProofBy(action.AccessRevoke, grant.RevokeData(r.Fed.Document, "a", r.GrantRef(name)), signers...)
}

func changeVoterProof(r *AccessRig, op, label string, signers ...string) *pci.Envelope {
	data := RegionData("op", op, "node", HexKey(label))
	if op == action.VoterAdd {
		data["name"] = label
	}
	return r.OperatorProofBy(action.RegionVoter, data, signers...)
}

// MustDenyWithEntry wants a denial with an entry that changes no grant.
func (r *AccessRig) MustDenyWithEntry(proof *pci.Envelope, reason string) {
	r.T.Helper()
	version := r.View().AccessVersion()
	rec := r.Submit(proof)[0]
	if rec.Reason != reason || !rec.HasEntry || r.View().AccessVersion() != version {
		r.T.Errorf("%s: got %v (%s), has an entry: %t; want %s in an entry, and no change",
			rec.Action, rec.Code, rec.Reason, rec.HasEntry, reason)
	}
}

// NextWithOperators returns the next document, in which region a has these operators.
func (r *AccessRig) NextWithOperators(labels ...string) *fsmtest.Federation {
	return r.Fed.Next(func(d *federation.Document) {
		d.Regions[0].Operators = nil
		for _, label := range labels {
			d.Regions[0].Operators = append(d.Regions[0].Operators, PublicKey(label))
		}
		slices.SortFunc(d.Regions[0].Operators, federation.Key.Compare)
	})
}

// setOperators adopts a document with these operators, and revokes the grants of the others.
func setOperators(r *AccessRig, signer string, labels ...string) {
	r.T.Helper()
	next := r.NextWithOperators(labels...)

	var removals []entry.Removal
	for _, operator := range r.Fed.Document.RemovedOperators(next.Document, "a") {
		removals = append(removals, entry.Removal{Operator: operator})
	}
	adoptWithRemovals(r, next, signer, removals...)
}

func withLogin(d *federation.Document) {
	d.Regions[0].Logins = []federation.Login{{Operator: PublicKey(FirstOperator), Key: PublicKey("login")}}
}

func TestAccessRevoke_EndsAllHoldersOfInvitation(t *testing.T) {
	r := NewAccessRig(t)
	r.InviteAndJoin(grant.Workstation, "bystander")
	r.MustAccept(r.InviteProof(grant.Invite{Name: "team", Role: grant.Workstation, Max: 3}), r.JoinProof("team", grant.Workstation, "ada"))
	ada := grant.NameFor("team", PublicKey("ada"))
	r.MustAccept(acceptProof(r, grant.ApproverName(ada)), workstationRegisterProof(r, "ada", ada+".codex", "codex"))

	r.MustAccept(r.OpenSessionProof("codex"), r.JoinProof("team", grant.Workstation, "bob"), r.RevokeProof("team"), r.RevokeProof("team"))
	wantRole(r, "", "ada", "bob", "ada-approver")
	for _, label := range []string{"ada", "bob", "codex", "ada-approver"} {
		r.MustDenyWithoutEntry(r.OpenSessionProof(label), "has been revoked")
	}
	r.MustDenyWithoutEntry(workstationRegisterProof(r, "ada", ada+".new", "new"), grant.ReasonRevoked)
	r.MustAccept(r.OpenSessionProof("bystander"))

	// A thief uses an invitation while its revocation is on the way.
	r.MustAccept(r.InviteProof(grant.Invite{Name: "once", Role: grant.Reader}))
	r.MustAccept(r.JoinProof("once", grant.Reader, "thief"), r.RevokeProof("once"))
	wantRole(r, "", "thief")
}

func TestGrant_NameIsFreedOnceUnused(t *testing.T) {
	r := NewAccessRig(t)
	r.InviteAndJoin(grant.Workstation, "ada")
	r.MustAccept(
		r.InviteProof(grant.Invite{Name: "unused", Role: grant.ReadReplica}),
		r.InviteProof(grant.Invite{Name: "held", Role: grant.ReadReplica, Max: 2}),
		r.JoinProof("held", grant.ReadReplica, "node"),
	)
	reinviteProof := func(name string) *pci.Envelope {
		return r.InviteProof(grant.Invite{Name: name, Role: grant.Workstation, Key: PublicKey("line-new-" + name)})
	}

	r.MustDenyWithEntry(reinviteProof("unused"), grant.ReasonNameTaken)
	r.Now += grant.ValidMillis
	r.MustAccept(reinviteProof("unused"), reinviteProof("unused"))
	r.MustDenyWithEntry(reinviteProof("held"), grant.ReasonNameTaken)
	r.MustDenyWithEntry(reinviteProof("ada"), grant.ReasonNameTaken)

	r.MustAccept(r.RevokeProof("ada"), reinviteProof("ada"), r.JoinProof("new-ada", grant.Workstation, "replacement"))
	r.MustAccept(r.OpenSessionProof("replacement"))
	wantRole(r, "", "ada")
}

func TestAccessGrant_AddsTokensAtomically(t *testing.T) {
	r := NewAccessRig(t)
	token := grant.Item{Kind: grant.KindToken, Role: grant.Reader, Key: grant.HashToken("secret"), ValidMillis: Minute}
	r.MustDenyWithEntry(r.AccessGrantProof(grant.Batch{Add: []grant.Item{token, {Role: grant.ReadReplica, Key: PublicKey("a-1")}}}), "key-taken")
	if g, err := r.View().Registry().GrantByToken("secret"); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("a denied batch left %+v, %v; want nothing", g, err)
	}

	r.MustAccept(r.AddGrantProof(token), r.AddGrantProof(token))
	g, err := r.View().Registry().GrantByToken("secret")
	if err != nil || g.RoleAt(r.Now+Minute-1) != grant.Reader || g.RoleAt(r.Now+Minute) != "" {
		t.Errorf("the token is %+v, %v; want a reader for a minute", g, err)
	}
	if g, err := r.View().Registry().GrantByKey(token.Key); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("the token's hash, as a key, holds %+v, %v; want nothing", g, err)
	}
}

func TestAccessRevoke_LimitsChangedGrants(t *testing.T) {
	check.E2E(t)
	r := &AccessRig{Rig: New(t, fsmtest.New(1, 1))}

	// Each invitation ends with all its holders, so the first five reach the limit.
	var invitations []grant.Ref
	for _, name := range []string{"a", "b", "c", "d", "e", "last"} {
		r.MustAccept(r.InviteProof(grant.Invite{Name: name, Role: grant.ReadReplica, Max: grant.HoldersMax}))
		invitations = append(invitations, r.GrantRef(name))
	}
	for i := range grant.ChangesMax - 5 {
		r.MustAccept(r.JoinProof(invitations[i%5].Name, grant.ReadReplica, fmt.Sprint("node", i)))
	}

	revokeAllProof := func() *pci.Envelope {
		return r.OperatorProofBy(action.AccessRevoke, grant.RevokeData(r.Fed.Document, "a", invitations...))
	}
	r.MustDenyWithEntry(revokeAllProof(), grant.ReasonChanges)
	r.MustAccept(r.RevokeProof(grant.NameFor("a", PublicKey("node0"))), revokeAllProof())
}

func TestVoters_GrantFollowsMembership(t *testing.T) {
	r := NewAccessRig(t)
	r.InviteAndJoin(grant.Reader, "reader")
	r.InviteAndJoin(grant.Voter, "refused")
	r.InviteAndJoin(grant.Voter, "server")
	r.MustAccept(r.InviteProof(PodsInvitation(grant.ReadReplica)), r.JoinProof("pods", grant.ReadReplica, "pod"), r.RevokeProof("refused"))
	r.MustDenyWithEntry(changeVoterProof(r, action.VoterAdd, "refused"), grant.ReasonRevoked)
	r.MustDenyWithEntry(changeVoterProof(r, action.VoterAdd, "reader"), "key-taken")
	r.MustDenyWithEntry(changeVoterProof(r, action.VoterAdd, "line-pods"), "key-taken")

	r.MustAccept(changeVoterProof(r, action.VoterAdd, "server"), changeVoterProof(r, action.VoterAdd, "pod"), r.RevokeProof("pods"))
	r.MustDenyWithEntry(r.RevokeProof("server"), grant.ReasonVotes)
	setOperators(r, FirstOperator, "successor")
	r.Now += grant.LeaseMillis
	wantRole(r, grant.Voter, "server", "pod")

	r.MustAccept(changeVoterProof(r, action.VoterRemove, "server", "successor"))
	wantRole(r, "", "server")
}

func TestAdopt_AcceptsPendingOperatorsAndRegions(t *testing.T) {
	r := NewAccessRig(t)
	r.InviteAndJoin(grant.Operator, "a") // brings the key of the present operator, which may be stolen
	r.MustAccept(
		r.InviteProof(grant.Invite{Name: "people", Role: grant.Operator, Max: 2}),
		r.JoinProof("people", grant.Operator, "bob"), r.JoinProof("people", grant.Operator, "eve"),
		r.InviteProof(grant.Invite{Name: "regions", Role: grant.Region, Max: 2}),
		r.JoinProof("regions", grant.Region, "b"), r.JoinProof("regions", grant.Region, "c"),
	)
	r.MustDenyWithEntry(acceptProof(r, grant.NameFor("people", PublicKey("bob"))), grant.ReasonByDocument)
	r.MustDenyWithEntry(acceptProof(r, "b"), grant.ReasonByDocument)

	setOperators(r, FirstOperator, FirstOperator, "bob-operator")
	wantRole(r, "", "a", "eve")
	r.MustAccept(r.RevokeProof("people"))
	wantRole(r, grant.Operator, "bob")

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

func TestOperatorLogin_NeedsCosignersToAddOrRevoke(t *testing.T) {
	const few = "operators-too-few"
	r := NewAccessRig(t, fsmtest.TwoOperators, withLogin)
	for _, kind := range []grant.Kind{grant.KindKey, grant.KindToken} {
		item := grant.Item{Name: string(kind), Kind: kind, Role: grant.Operator, Key: PublicKey(string(kind))}
		r.MustDenyWithEntry(r.AddGrantProof(item), few)
		r.MustAccept(r.AddGrantProof(item, FirstOperator, "a-bob"))
	}

	r.InviteAndJoin(grant.Operator, "a")
	r.MustDenyWithEntry(acceptProof(r, "a"), few)
	r.MustAccept(acceptProof(r, "a", "a-eve", "a-bob"))

	seeded := outcome.OperatorID(PublicKey(FirstOperator))
	for _, name := range []string{"key", "token", "a", seeded} {
		r.MustDenyWithEntry(r.RevokeProof(name, "a-eve"), few)
		r.MustDenyWithEntry(r.AddGrantProof(grant.Item{Name: name, Role: grant.ReadReplica, Key: PublicKey("squatter")}, "a-eve"), grant.ReasonNameTaken)
	}

	invitation := grant.RevokeData(r.Fed.Document, "a", grant.Ref{Name: "a", Key: PublicKey("line-a")})
	r.MustAccept(r.OperatorProofBy(action.AccessRevoke, invitation, "a-eve"))
	r.MustAccept(
		r.OperatorProofBy(action.AgentRegister, RegisterData("person", HexKey("login"), "person")),
		r.OperatorProofBy(action.AgentRevoke, RegionData("agent_id", "person"), "a-eve"),
	)
	wantRole(r, grant.Operator, "key", "a", "login")

	r.MustAccept(r.RevokeProof("a"), r.RevokeProof(seeded, "a-eve", "a-bob"))
	wantRole(r, "", "a", "login")
}

func TestAccessGrant_LoginNeedsConsentOfItsOperator(t *testing.T) {
	r := NewAccessRig(t)
	setOperators(r, FirstOperator, FirstOperator, "stolen")
	for _, kind := range []grant.Kind{grant.KindKey, grant.KindToken} {
		item := grant.Item{Kind: kind, Role: grant.Operator, Key: PublicKey(string(kind))}
		item.Operator = PublicKey(FirstOperator)
		r.MustDenyWithEntry(r.AddGrantProof(item, "stolen"), grant.ReasonConsent)
		r.MustAccept(r.AddGrantProof(item, "stolen", FirstOperator))
	}
}

func TestAccessProof_IsBoundToOneLedger(t *testing.T) {
	r := NewAccessRig(t)
	invite := r.InviteProof(PodsInvitation(grant.ReadReplica))
	join := r.JoinProof("pods", grant.ReadReplica, "pod")

	for _, change := range []func(*federation.Document){
		func(d *federation.Document) { d.Name = "twin" },
		func(d *federation.Document) { d.Regions[0].LogKey = PublicKey("another log") },
	} {
		twin := NewAccessRig(t, change)
		twin.MustDenyWithoutEntry(invite, grant.ReasonLedger)
		twin.MustAccept(twin.InviteProof(PodsInvitation(grant.ReadReplica)))
		twin.MustDenyWithoutEntry(join, grant.ReasonLedger)
	}

	elsewhere := grant.Invite{Role: grant.ReadReplica, Key: PublicKey("line")}.Data(r.Fed.Document, "b")
	r.MustDenyWithoutEntry(r.OperatorProofBy(action.AccessInvite, elsewhere), "was sent to region")
	r.MustAccept(invite, join)
}

func TestRecovery_ClosesInvitationsUnlessReusable(t *testing.T) {
	r := NewAccessRig(t)
	r.MustAccept(r.InviteProof(PodsInvitation(grant.ReadReplica)), r.JoinProof("pods", grant.ReadReplica, "pod"))
	r.MustAccept(r.InviteProof(grant.Invite{Name: "counted", Role: grant.ReadReplica, Max: 5}))
	lost := r.InviteProof(grant.Invite{Name: "lost", Role: grant.Reader})

	next := NextGeneration(r.Fed)
	proof := r.RecoverProof(next, PublicKey("a-1"), func(map[string]any) {})
	if rec := r.SubmitWithDocument(proof, next.Document.Canonical()); !rec.Accepted() {
		t.Fatalf("recover: %s", rec.Message())
	}
	r.Fed = next

	r.MustDenyWithoutEntry(lost, grant.ReasonLedger)
	r.MustDenyWithoutEntry(r.JoinProof("counted", grant.ReadReplica, "other"), grant.ReasonInvitationClosed)
	wantRole(r, grant.ReadReplica, "pod")

	// The revocation of a reusable invitation may be among the lost entries.
	r.MustDenyWithoutEntry(r.JoinProof("pods", grant.ReadReplica, "new"), documents.ReasonRecovered)
	r.MustAccept(r.ReopenProof(r.GenerationID()), r.JoinProof("pods", grant.ReadReplica, "new"))
	r.MustDenyWithoutEntry(r.JoinProof("counted", grant.ReadReplica, "other"), grant.ReasonInvitationClosed)

	r.MustAccept(r.RevokeProof("pods"))
	wantRole(r, "", "pod")
}

func TestAccessProof_RejectsMalformedData(t *testing.T) {
	r := NewAccessRig(t)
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
		r.MustDenyWithoutEntry(r.InviteProof(invite), says)
	}
	r.MustDenyWithoutEntry(r.AddGrantProof(grant.Item{Role: grant.ReadReplica}), "not all zero")

	tooMany := slices.Repeat([]grant.Item{{Role: grant.ReadReplica, Key: PublicKey("node")}}, grant.BatchMax+1)
	r.MustDenyWithoutEntry(r.AccessGrantProof(grant.Batch{Add: tooMany}), "add")
	r.MustAccept(r.AccessGrantProof(grant.Batch{Add: tooMany[1:]}))
}
