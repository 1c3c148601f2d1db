package registry_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAccessGrant_AcceptsOnlyIdenticalRetry(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	key := fsmrig.PublicKey("ada")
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
	r := fsmrig.NewAccessRig(t)
	r.InviteAndJoin(grant.Voter, "ada")
	for _, ref := range []grant.Ref{{Name: "bob", Key: fsmrig.PublicKey("ada")}, {Name: "ada", Key: fsmrig.PublicKey("bob")}} {
		r.MustDenyWithEntry(r.AccessGrantProof(grant.Batch{Accept: []grant.Ref{ref}}), grant.ReasonUnknown)
		r.MustDenyWithEntry(r.OperatorProofBy(action.AccessRevoke, grant.RevokeData(r.Fed.Document, "a", ref)), grant.ReasonUnknown)
	}
}

func TestAccessGrant_AddsTokensAtomically(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	token := grant.Item{Kind: grant.KindToken, Role: grant.Reader, Key: grant.HashToken("secret"), ValidMillis: fsmrig.Minute}
	r.MustDenyWithEntry(r.AccessGrantProof(grant.Batch{Add: []grant.Item{token, {Role: grant.ReadReplica, Key: fsmrig.PublicKey("a-1")}}}), "key-taken")
	if g, err := r.View().Registry().GrantByToken("secret"); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("a denied batch left %+v, %v; want nothing", g, err)
	}

	r.MustAccept(r.AddGrantProof(token), r.AddGrantProof(token))
	g, err := r.View().Registry().GrantByToken("secret")
	if err != nil || g.RoleAt(r.Now+fsmrig.Minute-1) != grant.Reader || g.RoleAt(r.Now+fsmrig.Minute) != "" {
		t.Errorf("the token is %+v, %v; want a reader for a minute", g, err)
	}
	if g, err := r.View().Registry().GrantByKey(token.Key); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("the token's hash, as a key, holds %+v, %v; want nothing", g, err)
	}
}

func TestAccessGrant_OperatorLoginInBatchNeedsCosigners(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmtest.TwoOperators)
	r.InviteAndJoin(grant.Voter, "server")
	server := []grant.Ref{r.GrantRef("server")}
	login := grant.Item{Role: grant.Operator, Key: fsmrig.PublicKey("login")}
	reader := grant.Item{Role: grant.Reader, Key: fsmrig.PublicKey("reader")}

	r.MustDenyWithEntry(r.AccessGrantProof(grant.Batch{Add: []grant.Item{login, reader}}), "operators-too-few")
	r.MustDenyWithEntry(r.AccessGrantProof(grant.Batch{Add: []grant.Item{login}, Accept: server}), "operators-too-few")
	r.MustAccept(r.AccessGrantProof(grant.Batch{Add: []grant.Item{reader}, Accept: server}))
}

func TestAccessGrant_LoginNeedsConsentOfItsOperator(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	setOperators(r, fsmrig.FirstOperator, fsmrig.FirstOperator, "stolen")
	for _, kind := range []grant.Kind{grant.KindKey, grant.KindToken} {
		item := grant.Item{Kind: kind, Role: grant.Operator, Key: fsmrig.PublicKey(string(kind))}
		item.Operator = fsmrig.PublicKey(fsmrig.FirstOperator)
		r.MustDenyWithEntry(r.AddGrantProof(item, "stolen"), grant.ReasonConsent)
		r.MustAccept(r.AddGrantProof(item, "stolen", fsmrig.FirstOperator))
	}
}

func TestAccessGrant_IgnoresForgedCosigner(t *testing.T) {
	bob := fsmtest.Key("a-bob")

	// The login of another operator needs its consent, and that of the sender a quorum.
	for owner, reason := range map[string]string{"a-bob": grant.ReasonConsent, fsmrig.FirstOperator: "operators-too-few"} {
		r := fsmrig.NewAccessRig(t, fsmtest.TwoOperators)
		login := grant.Item{Role: grant.Operator, Key: fsmrig.PublicKey("login"), Operator: fsmrig.PublicKey(owner)}
		cosignedBy := func(cosigner pci.Signer) *pci.Envelope {
			data := grant.Batch{Add: []grant.Item{login}}.Data(r.Fed.Document, "a")
			return r.OperatorProofBy(action.AccessGrant, fsmrig.Cosign(t, r.Fed.Document, action.AccessGrant, data, r.Now, cosigner))
		}

		r.MustDenyWithEntry(cosignedBy(fsmtest.Impostor(bob)), reason)
		r.MustAccept(cosignedBy(bob))
	}
}

func TestOperatorLogin_NeedsCosignersToAddOrRevoke(t *testing.T) {
	const few = "operators-too-few"
	r := fsmrig.NewAccessRig(t, fsmtest.TwoOperators, withLogin)
	for _, kind := range []grant.Kind{grant.KindKey, grant.KindToken} {
		item := grant.Item{Name: string(kind), Kind: kind, Role: grant.Operator, Key: fsmrig.PublicKey(string(kind))}
		r.MustDenyWithEntry(r.AddGrantProof(item), few)
		r.MustAccept(r.AddGrantProof(item, fsmrig.FirstOperator, "a-bob"))
	}

	r.InviteAndJoin(grant.Operator, "a")
	r.MustDenyWithEntry(acceptProof(r, "a"), few)
	r.MustAccept(acceptProof(r, "a", "a-eve", "a-bob"))

	seeded := outcome.OperatorID(fsmrig.PublicKey(fsmrig.FirstOperator))
	for _, name := range []string{"key", "token", "a", seeded} {
		r.MustDenyWithEntry(r.RevokeProof(name, "a-eve"), few)
		r.MustDenyWithEntry(r.AddGrantProof(grant.Item{Name: name, Role: grant.ReadReplica, Key: fsmrig.PublicKey("squatter")}, "a-eve"), grant.ReasonNameTaken)
	}

	invitation := grant.RevokeData(r.Fed.Document, "a", grant.Ref{Name: "a", Key: fsmrig.PublicKey("line-a")})
	r.MustAccept(r.OperatorProofBy(action.AccessRevoke, invitation, "a-eve"))
	r.MustAccept(
		r.OperatorProofBy(action.AgentRegister, fsmrig.RegisterData("person", fsmrig.HexKey("login"), "person")),
		r.OperatorProofBy(action.AgentRevoke, fsmrig.RegionData("agent_id", "person"), "a-eve"),
	)
	wantRole(r, grant.Operator, "key", "a", "login")

	r.MustAccept(r.RevokeProof("a"), r.RevokeProof(seeded, "a-eve", "a-bob"))
	wantRole(r, "", "a", "login")
}

func TestAccessRevoke_EndsAllHoldersOfInvitation(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.InviteAndJoin(grant.Workstation, "bystander")
	r.MustAccept(r.InviteProof(grant.Invite{Name: "team", Role: grant.Workstation, Max: 3}), r.JoinProof("team", grant.Workstation, "ada"))
	ada := grant.NameFor("team", fsmrig.PublicKey("ada"))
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

func TestAccessRevoke_LimitsChangedGrants(t *testing.T) {
	check.E2E(t)
	r := &fsmrig.AccessRig{Rig: fsmrig.New(t, fsmtest.New(1, 1))}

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
	r.MustAccept(r.RevokeProof(grant.NameFor("a", fsmrig.PublicKey("node0"))), revokeAllProof())
}

func TestAccessProof_RejectsMalformedData(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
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

	tooMany := slices.Repeat([]grant.Item{{Role: grant.ReadReplica, Key: fsmrig.PublicKey("node")}}, grant.BatchMax+1)
	r.MustDenyWithoutEntry(r.AccessGrantProof(grant.Batch{Add: tooMany}), "add")
	r.MustAccept(r.AccessGrantProof(grant.Batch{Add: tooMany[1:]}))
}

func TestAccessProof_IsBoundToOneLedger(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	invite := r.InviteProof(fsmrig.PodsInvitation(grant.ReadReplica))
	join := r.JoinProof("pods", grant.ReadReplica, "pod")

	for _, change := range []func(*federation.Document){
		func(d *federation.Document) { d.Name = "twin" },
		func(d *federation.Document) { d.Regions[0].LogKey = fsmrig.PublicKey("another log") },
	} {
		twin := fsmrig.NewAccessRig(t, change)
		twin.MustDenyWithoutEntry(invite, grant.ReasonLedger)
		twin.MustAccept(twin.InviteProof(fsmrig.PodsInvitation(grant.ReadReplica)))
		twin.MustDenyWithoutEntry(join, grant.ReasonLedger)
	}

	elsewhere := grant.Invite{Role: grant.ReadReplica, Key: fsmrig.PublicKey("line")}.Data(r.Fed.Document, "b")
	r.MustDenyWithoutEntry(r.OperatorProofBy(action.AccessInvite, elsewhere), "was sent to region")
	r.MustAccept(invite, join)
}
