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
	"github.com/bizra/bizra/test/kit/check"
)

func TestJoin_NeverGivesVote(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	for role, want := range map[grant.Role]grant.Role{
		grant.ReadReplica: grant.ReadReplica, grant.Reader: grant.Reader, grant.Agent: grant.Agent, grant.Workstation: grant.Workstation,
		grant.Voter: "", grant.Operator: "", grant.Region: "",
	} {
		label := "new-" + string(role)
		r.InviteAndJoin(role, label)
		wantRole(r, want, label)
		if g, err := r.View().Registry().GrantByKey(fsmrig.PublicKey("line-" + label)); !errors.Is(err, fsm.ErrNotFound) {
			t.Errorf("the key of the invitation for a %s holds %+v, %v; want nothing", role, g, err)
		}
	}

	r.MustAccept(acceptProof(r, "new-voter"))
	wantRole(r, grant.ReadReplica, "new-voter")
	for _, label := range []string{"line-new-voter", "new-voter", "new-operator", "new-operator-operator"} {
		r.MustDenyWithoutEntry(changeVoterProof(r, action.VoterAdd, "new-voter", label), "does not belong to an operator")
	}
	if voters, err := r.View().Voters(); err != nil || len(voters) != 3 {
		t.Errorf("the voters after all joins: %+v, %v; want the 3 bootstrap voters", voters, err)
	}
}

func TestJoin_LastUseAdmitsOnlyOne(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.MustAccept(r.InviteProof(grant.Invite{Name: "pods", Role: grant.ReadReplica, Max: 2}))
	r.MustAccept(r.JoinProof("pods", grant.ReadReplica, "first"))

	both := r.Submit(r.JoinProof("pods", grant.ReadReplica, "second"), r.JoinProof("pods", grant.ReadReplica, "third"))
	if !both[0].Accepted() || both[1].Reason != grant.ReasonInvitationUsed || both[1].HasEntry {
		t.Errorf("two joins in one command got %+v, want success and then a denial without an entry", both)
	}

	retry := r.JoinProof("pods", grant.ReadReplica, "second")
	r.MustDenyWithoutEntry(retry, grant.ReasonUnchanged)
	if key, joined, err := r.View().CheckJoin(retry, r.Now); err != nil || !joined || key != fsmrig.PublicKey("second") {
		t.Errorf("CheckJoin of a retry: %x, %t, %v; want the newcomer, which has joined", key, joined, err)
	}
}

func TestJoin_Denials(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmtest.OpenRegistration)
	r.InviteAndJoin(grant.ReadReplica, "used")
	r.MustAccept(
		r.InviteProof(grant.Invite{Name: "good", Role: grant.Workstation}),
		r.InviteProof(grant.Invite{Name: "old", Role: grant.ReadReplica, ValidMillis: 1}),
		r.InviteProof(grant.Invite{Name: "revoked", Role: grant.ReadReplica}),
	)
	r.MustAccept(r.RevokeProof("revoked"))
	r.Now++

	// This approver has agreed to join with another workstation.
	consent, err := grant.SignConsent(fsmtest.Key("victim"), fsmrig.PublicKey("line-good"), fsmrig.PublicKey("other"), grant.ApproverKey)
	if err != nil {
		t.Fatal(err)
	}
	thief := grant.Invitee{
		Role: grant.Workstation, Key: fsmtest.Key("new"), Consents: map[grant.Purpose]grant.Consent{grant.ApproverKey: consent},
	}

	for reason, proof := range map[string]*pci.Envelope{
		grant.ReasonInvitationUnknown: r.JoinProof("wrong", grant.ReadReplica, "new"),
		grant.ReasonInvitationUsed:    r.JoinProof("used", grant.ReadReplica, "new"),
		grant.ReasonInvitationExpired: r.JoinProof("old", grant.ReadReplica, "new"),
		grant.ReasonInvitationRevoked: r.JoinProof("revoked", grant.ReadReplica, "new"),
		grant.ReasonInvitationRole:    r.JoinProof("good", grant.Reader, "new"),
		grant.ReasonConsent:           r.JoinProofFor("good", thief),
	} {
		r.MustDenyWithoutEntry(proof, reason)
		_, _, err := r.View().CheckJoin(proof, r.Now)
		if denial, ok := errors.AsType[*pci.Reject](err); !ok || denial.Detail != grant.Explain(reason) {
			t.Errorf("CheckJoin says %v, want the sentence for %s", err, reason)
		}
	}

	workstation := fsmrig.NewInvitee(grant.Workstation, "new")
	r.MustDenyWithoutEntry(r.JoinProofFor("good", workstation, func(d *pci.Draft) { d.AgentID = "alice" }), "agent_id for this key")
	r.MustDenyWithoutEntry(r.JoinProofFor("good", workstation, func(d *pci.Draft) { d.IhsanScore = 0.1 }), "ihsan")
	for _, taken := range []string{fsmrig.FirstOperator, "a-1", "used", "line-good"} {
		r.MustDenyWithoutEntry(r.JoinProof("good", grant.Workstation, taken), "key-taken")
		workstation.Keys[grant.ApproverKey] = fsmtest.Key(taken)
		r.MustDenyWithoutEntry(r.JoinProofFor("good", workstation), "key-taken")
	}

	// No denial has used the invitation up, or left half a workstation behind.
	r.MustAccept(r.JoinProof("good", grant.Workstation, "new"))
}

func TestJoin_OnlyIdenticalJoinIsRetry(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.InviteAndJoin(grant.Approver, "fay")
	r.MustAccept(r.InviteProof(grant.Invite{Name: "other", Role: grant.Approver}))
	changed := fsmrig.NewInvitee(grant.Approver, "fay")
	changed.Keys[grant.ApproverKey] = fsmtest.Key("another")

	r.MustDenyWithoutEntry(r.JoinProof("fay", grant.Approver, "fay"), grant.ReasonUnchanged)
	r.MustDenyWithoutEntry(r.JoinProofFor("fay", changed), "key-taken")
	r.MustDenyWithoutEntry(r.JoinProof("other", grant.Approver, "fay"), "key-taken")
}

func TestJoin_InvitationStaysExpiredAfterClockGoesBack(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.MustAccept(r.InviteProof(grant.Invite{Name: "two", Role: grant.ReadReplica, Max: 2}))
	r.Now += grant.ValidMillis - 1
	r.MustAccept(r.JoinProof("two", grant.ReadReplica, "early"))

	r.Now++
	r.MustDenyWithoutEntry(r.JoinProof("two", grant.ReadReplica, "late"), grant.ReasonInvitationExpired)
	r.InviteAndJoin(grant.ReadReplica, "moves-log-time")
	r.Now = fsmrig.Start
	r.MustDenyWithoutEntry(r.JoinProof("two", grant.ReadReplica, "late"), grant.ReasonInvitationExpired)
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
		r := fsmrig.NewAccessRig(t)
		r.MustAccept(r.InviteProof(grant.Invite{Name: "old", Role: c.was, HoldMillis: 1}), r.JoinProof("old", c.was, "ada"))
		r.Now++
		r.MustAccept(r.InviteProof(grant.Invite{Name: "new", Role: c.next}))

		if got := r.Submit(r.JoinProof("new", c.next, "ada"))[0]; got.Reason != c.reason {
			t.Errorf("an expired %s joins as a %s: got the reason %q, want %q", c.was, c.next, got.Reason, c.reason)
		}
	}
}

func TestJoin_LapsedKeyReturnsOnlyAsSameAgent(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.JoinInstances("old")
	id := r.AgentByLabel("old").ID
	r.MustAccept(r.ReleaseProof("old"), r.JoinProof("pods", grant.Agent, "other")) // deletes the lapsed grant

	r.MustAccept(r.InviteProof(grant.Invite{Name: "desk", Role: grant.Workstation, Owner: "pods"}))
	r.MustDenyWithoutEntry(r.JoinProof("desk", grant.Workstation, "old"), "key-taken")

	// The operator gives the id to another key.
	r.MustAccept(
		r.OperatorProofBy(action.AgentRevoke, fsmrig.RegionData("agent_id", id)),
		r.InviteProof(grant.Invite{Name: id, Role: grant.Agent, Owner: "pods"}),
		r.JoinProof(id, grant.Agent, "new"),
	)
	r.MustDenyWithoutEntry(r.JoinProof("pods", grant.Agent, "old"), grant.ReasonRevoked)
}

func TestJoin_RevokedKeyNeverReturns(t *testing.T) {
	for _, role := range []grant.Role{grant.ReadReplica, grant.Agent} {
		r := fsmrig.NewAccessRig(t)
		r.MustAccept(r.InviteProof(fsmrig.PodsInvitation(role)), r.JoinProof("pods", role, "stolen"))
		r.MustAccept(r.RevokeProof(grant.NameFor("pods", fsmrig.PublicKey("stolen"))))
		r.MustDenyWithoutEntry(r.RenewProof("stolen"), grant.ReasonRevoked)

		// A later join forgets all lapsed holders.
		r.MustAccept(r.JoinProof("pods", role, "lapsed"))
		r.Now += 2 * grant.LeaseMillis
		r.MustAccept(r.JoinProof("pods", role, "later"), r.ReleaseProof("later"))
		r.MustDenyWithoutEntry(r.JoinProof("pods", role, "stolen"), grant.ReasonRevoked)
		r.MustDenyWithEntry(r.AddGrantProof(grant.Item{Role: grant.ReadReplica, Key: fsmrig.PublicKey("stolen")}), "key-taken")

		if role == grant.Agent {
			r.MustAccept(r.OperatorProofBy(action.AgentRevoke, fsmrig.RegionData("agent_id", r.AgentByLabel("lapsed").ID)))
			r.MustDenyWithoutEntry(r.JoinProof("pods", role, "lapsed"), grant.ReasonRevoked)
		}
	}
}

func TestJoin_CannotTakeOverRegisteredAgent(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.MustAccept(
		r.OperatorProofBy(action.AgentRegister, fsmrig.RegisterData("bot", fsmrig.HexKey("bot"), "pods")),
		r.InviteProof(fsmrig.PodsInvitation(grant.Agent)),
	)
	forEve := grant.Invite{Name: "bot", Role: grant.Agent, Owner: "eve"}
	r.MustDenyWithoutEntry(r.JoinProof("pods", grant.Agent, "bot"), "key-taken")
	r.MustDenyWithEntry(r.InviteProof(forEve), grant.ReasonNameTaken)

	r.MustAccept(r.OperatorProofBy(action.AgentRevoke, fsmrig.RegionData("agent_id", "bot")), r.InviteProof(forEve))
	r.MustDenyWithoutEntry(r.JoinProof("bot", grant.Agent, "new"), "owner-differs")
}

func TestJoin_RegionKeepsValidUnusedName(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.InviteAndJoin(grant.Reader, "taken")
	r.InviteAndJoin(grant.Reader, "freed")
	r.MustAccept(r.RevokeProof("freed"), r.InviteProof(grant.Invite{Name: "regions", Role: grant.Region, Max: 4}))

	for label, want := range map[string]bool{"new": true, "freed": true, "taken": false, "ada.approver": false} {
		region := fsmrig.NewInvitee(grant.Region, "key-of-"+label)
		region.Label = label
		r.MustAccept(r.JoinProofFor("regions", region))
		if g, err := r.View().Registry().GrantByKey(region.Key.Public()); err != nil || (g.Name == label) != want {
			t.Errorf("region %s joined as %+v, %v; want its own name: %t", label, g, err, want)
		}
	}
}

func TestJoin_DoesNotAddQuota(t *testing.T) {
	check.E2E(t)

	const joins, proofsPerDay = 1000, 5
	r := fsmrig.NewAccessRig(t, func(d *federation.Document) { d.Constitution.Limits.ProofsPerDay = proofsPerDay })
	r.MustAccept(r.InviteProof(fsmrig.PodsInvitation(grant.Agent)))

	worked := 0
	for i := range joins {
		label := fmt.Sprint("pod-", i/2) // each key joins twice
		sender := r.Fed.Agent(grant.NameFor("pods", fsmrig.PublicKey(label)), r.Now)
		sender.Key = fsmtest.Key(label)
		work := sender.Sign(action.SessionOpen, fsmrig.OpenData(fmt.Sprint("s", i)), "", r.RefreshDraft)

		got := r.Submit(r.JoinProof("pods", grant.Agent, label), work, r.ReleaseProof(label))
		if got[1].Accepted() {
			worked++
		} else if got[1].Reason != "invitation-quota" {
			t.Fatalf("join %d, its proof and its release got %+v; want only the quota to deny", i, got)
		}
	}

	if worked != proofsPerDay {
		t.Errorf("%d joins recorded %d proofs, want %d", joins, worked, proofsPerDay)
	}
	if grants, err := r.View().Registry().Grants("", fsm.PageMax); err != nil || len(grants) != 2 {
		t.Errorf("the state has %d grants, %v; want the invitation and its last holder", len(grants), err)
	}

	r.InviteAndJoin(grant.Agent, "other")
	r.MustAccept(r.OpenSessionProof("other"))
}

func TestJoin_FloodDelaysNextJoinOnlyBriefly(t *testing.T) {
	check.E2E(t)

	r := fsmrig.NewAccessRig(t)
	r.MustAccept(r.InviteProof(fsmrig.PodsInvitation(grant.ReadReplica)))

	// Each command advances log time by a millisecond, so the bucket regains a few joins meanwhile.
	joins := 0
	for r.Submit(r.JoinProof("pods", grant.ReadReplica, "looping"), r.ReleaseProof("looping"))[0].Accepted() {
		if joins++; joins > grant.JoinsPerHour+grant.JoinsPerHour/100 {
			t.Fatalf("%d joins were accepted at once, want about %d", joins, grant.JoinsPerHour)
		}
	}
	if joins < grant.JoinsPerHour {
		t.Fatalf("only %d joins were accepted, want %d", joins, grant.JoinsPerHour)
	}

	next := r.JoinProof("pods", grant.ReadReplica, "next")
	if _, _, err := r.View().CheckJoin(next, r.Now); !errors.Is(err, fsm.ErrInvitationBusy) {
		t.Errorf("CheckJoin during the flood: %v, want that the invitation is busy", err)
	}
	r.MustDenyWithoutEntry(next, grant.ReasonInvitationBusy)

	r.Now += grant.HourMillis/grant.JoinsPerHour + int64(2*joins)
	r.MustAccept(r.JoinProof("pods", grant.ReadReplica, "next"))
}

func TestLease(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.MustAccept(r.InviteProof(fsmrig.PodsInvitation(grant.Agent)), r.JoinProof("pods", grant.Agent, "one"))
	r.Now += grant.RenewAfterMillis - 1
	r.MustDenyWithoutEntry(r.RenewProof("one"), grant.ReasonUnchanged)
	r.Now++
	r.MustAccept(r.RenewProof("one"))

	r.Now += grant.LeaseMillis - 1
	r.MustAccept(r.OpenSessionProof("one"))

	r.Now++
	wantRole(r, "", "one")
	r.MustDenyWithoutEntry(r.OpenSessionProof("one"), grant.ReasonLapsed)
	r.MustDenyWithoutEntry(r.RenewProof("one"), grant.ReasonLapsed)
	r.MustAccept(r.JoinProof("pods", grant.Agent, "two"))
	r.MustDenyWithoutEntry(r.OpenSessionProof("one"), grant.ReasonLapsed)

	r.MustAccept(r.ReleaseProof("two"))
	r.MustDenyWithoutEntry(r.ReleaseProof("two"), grant.ReasonUnchanged)
	r.MustAccept(r.JoinProof("pods", grant.Agent, "one"), r.OpenSessionProof("one"))

	// A lapsed key keeps its id, so it can return only under the same name.
	r.MustAccept(
		r.InviteProof(grant.Invite{Name: "next", Role: grant.Agent, Owner: "pods"}),
		r.InviteProof(grant.Invite{Name: "foreign", Role: grant.Agent}),
	)
	r.MustDenyWithoutEntry(r.JoinProof("foreign", grant.Agent, "two"), "key-taken")
	r.MustDenyWithoutEntry(r.JoinProof("next", grant.Agent, "two"), "key-taken")
	r.MustAccept(r.JoinProof("pods", grant.Agent, "two"), r.OpenSessionProof("two"))
}

func TestLease_FixedTermCannotBeRenewedOrReleased(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.MustAccept(
		r.InviteProof(grant.Invite{Name: "guest", Role: grant.Reader, HoldMillis: fsmrig.Minute}),
		r.JoinProof("guest", grant.Reader, "guest"),
	)
	r.MustDenyWithoutEntry(r.RenewProof("guest"), grant.ReasonUnchanged)
	r.MustDenyWithoutEntry(r.ReleaseProof("guest"), grant.ReasonUnchanged)
}

// None of these holders ever releases its lease, as if each was killed.
func TestLease_DeadHoldersDoNotBlockJoins(t *testing.T) {
	check.E2E(t)

	r := fsmrig.NewAccessRig(t)
	r.MustAccept(r.InviteProof(fsmrig.PodsInvitation(grant.Agent)), r.JoinProof("pods", grant.Agent, "running"))
	r.Now++
	r.MustAccept(r.JoinProof("pods", grant.Agent, "oldest"))
	r.Now += grant.RenewAfterMillis
	r.MustAccept(r.RenewProof("running"))

	for i := range grant.HoldersMax - 2 {
		r.MustAccept(r.JoinProof("pods", grant.Agent, fmt.Sprint("dead-", i)))
	}
	r.MustAccept(r.OpenSessionProof("oldest"))

	r.Now++
	r.MustAccept(r.JoinProof("pods", grant.Agent, "new"))
	r.MustAccept(r.OpenSessionProof("new"), r.OpenSessionProof("running"))
	r.MustDenyWithoutEntry(r.OpenSessionProof("oldest"), grant.ReasonLapsed)

	// A holder that was only silent comes back with its id.
	r.MustAccept(r.JoinProof("pods", grant.Agent, "oldest"))
	r.MustAccept(r.OpenSessionProof("oldest"))
	if leases, err := r.View().Registry().CountLeases(fsmrig.PublicKey("line-pods"), r.Now); leases != grant.HoldersMax {
		t.Errorf("the invitation has %d leases (%v), want %d", leases, err, grant.HoldersMax)
	}
}

func TestWorkstation_RegistersOnlyOwnAgents(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.InviteAndJoin(grant.Workstation, "ada")
	r.InviteAndJoin(grant.Agent, "pod")
	r.MustAccept(workstationRegisterProof(r, "ada", "ada.codex", "codex"))
	r.MustAccept(r.OpenSessionProof("codex"))
	if agent := r.AgentByLabel("codex"); agent.Owner != "ada" || agent.Approver {
		t.Errorf("the workstation's agent is %+v, want a plain agent of ada", agent)
	}

	r.MustDenyWithoutEntry(workstationRegisterProof(r, "ada", "ada.codex", "codex"), grant.ReasonUnchanged)
	r.MustDenyWithoutEntry(workstationRegisterProof(r, "ada", "ada.codex", "new"), "agent-exists")
	r.MustDenyWithoutEntry(workstationRegisterProof(r, "ada", "adam.codex", "new"), grant.ReasonPrefix)
	r.MustDenyWithoutEntry(workstationRegisterProof(r, "pod", "pod.codex", "new"), grant.ReasonPrefix)
	r.MustDenyWithoutEntry(workstationRegisterProof(r, "codex", "ada.codex.child", "new"), grant.ReasonPrefix)
	r.MustDenyWithoutEntry(workstationRegisterProof(r, "ada", "ada.person", "ada-approver"), "key-taken")

	asAda := r.DraftSigner("ada", func(d *pci.Draft) { d.AgentID = grant.SenderID(fsmrig.PublicKey("ada")) })
	forOther := asAda(grant.RegisterDraft(r.Fed.Document, "a", fsmrig.PublicKey("other"), "ada.new", fsmtest.Key("new")))
	r.MustDenyWithoutEntry(forOther, grant.ReasonConsent)

	r.MustAccept(r.OperatorProofBy(action.AgentRevoke, fsmrig.RegionData("agent_id", "ada.codex")))
	r.MustDenyWithoutEntry(workstationRegisterProof(r, "ada", "ada.codex", "new"), grant.ReasonRevoked)

	for i := range grant.AgentsMax - 2 {
		id := fmt.Sprint("ada.", i)
		r.MustAccept(workstationRegisterProof(r, "ada", id, id))
	}
	r.MustDenyWithoutEntry(workstationRegisterProof(r, "ada", "ada.more", "new"), grant.ReasonAgentsFull)

	// Revoking the workstation's own agent is revoking the workstation.
	r.MustAccept(r.OperatorProofBy(action.AgentRevoke, fsmrig.RegionData("agent_id", "ada")))
	wantRole(r, "", "ada")
	r.MustDenyWithoutEntry(r.OpenSessionProof("ada.0"), "has been revoked")
}

func TestWorkstation_CannotRestoreRevokedKey(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.InviteAndJoin(grant.Workstation, "ada")
	r.MustAccept(
		r.RevokeProof("ada.approver"),
		r.OperatorProofBy(action.AgentRegister, fsmrig.RegisterData("ada.codex", fsmrig.HexKey("old"), "ada")),
		r.OperatorProofBy(action.AgentRevoke, fsmrig.RegionData("agent_id", "ada.codex")),
	)

	approver := r.DraftSigner("ada")(grant.ApproverDraft(r.Fed.Document, "a", fsmrig.PublicKey("ada"), fsmtest.Key("ada-approver")))
	r.MustDenyWithoutEntry(approver, "key-taken")
	r.MustDenyWithoutEntry(workstationRegisterProof(r, "ada", "ada.codex", "old"), "key-taken")

	// The id is free, because the revoked agent was not this workstation's.
	r.MustAccept(workstationRegisterProof(r, "ada", "ada.codex", "new"))
}

func TestWorkstation_ApproverCountsOnlyOnceAccepted(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.InviteAndJoin(grant.Workstation, "ada")
	addApproverProof := func(label string) *pci.Envelope {
		return r.DraftSigner("ada")(grant.ApproverDraft(r.Fed.Document, "a", fsmrig.PublicKey("ada"), fsmtest.Key(label)))
	}
	approveProof := func(label string) *pci.Envelope {
		sender := r.Fed.Agent(grant.ApproverID(fsmrig.PublicKey(label)), r.Now)
		sender.Key = fsmtest.Key(label)
		return sender.Sign(action.ApprovalGrant, fsmrig.ApprovalData("ada", r.NonceCount, r.Now+fsmrig.Minute, true), "", r.RefreshDraft)
	}

	r.MustDenyWithoutEntry(approveProof("ada-approver"), "not registered")
	r.MustDenyWithoutEntry(addApproverProof("ada-approver"), grant.ReasonUnchanged)
	r.MustDenyWithoutEntry(addApproverProof("second"), grant.ReasonNameTaken)
	r.MustAccept(acceptProof(r, "ada.approver"), approveProof("ada-approver"))

	acceptFirst := acceptProof(r, "ada.approver")
	r.MustAccept(r.RevokeProof("ada.approver"), addApproverProof("second"))
	r.MustDenyWithoutEntry(approveProof("ada-approver"), "has been revoked")
	r.MustDenyWithEntry(acceptFirst, grant.ReasonRevoked)
	r.MustDenyWithoutEntry(approveProof("second"), "not registered")
}

func TestInvitedApprover_SignsWithSecondKey(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.InviteAndJoin(grant.Workstation, "ada")
	approveProof := func(label string) *pci.Envelope {
		sender := r.Fed.Agent(grant.ApproverID(fsmrig.PublicKey(label)), r.Now)
		sender.Key = fsmtest.Key(label)
		return sender.Sign(action.ApprovalGrant, fsmrig.ApprovalData("ada", r.NonceCount, r.Now+fsmrig.Minute, true), "", r.RefreshDraft)
	}

	r.MustAccept(r.InviteProof(grant.Invite{Name: "fay", Role: grant.Approver, Owner: "ada", Teams: []string{"finance"}}))
	r.MustAccept(r.JoinProof("fay", grant.Approver, "fay"))
	wantRole(r, "", "fay")
	r.MustDenyWithoutEntry(approveProof("fay-approver"), "not registered")

	r.MustAccept(acceptProof(r, "fay"), approveProof("fay-approver"))
	wantRole(r, grant.Approver, "fay")
	r.MustDenyWithoutEntry(approveProof("fay"), "not registered")
	if teams := r.AgentByLabel("fay-approver").Teams; !slices.Equal(teams, []string{"finance"}) {
		t.Errorf("the approver has the teams %q, want that of the invitation", teams)
	}

	r.MustAccept(r.RevokeProof("fay"))
	r.MustDenyWithoutEntry(approveProof("fay-approver"), "has been revoked")

	// Neither an agent's key nor a revoked one becomes an approver's.
	for name, taken := range map[string]string{"eve": "ada", "mal": "fay-approver"} {
		thief := fsmrig.NewInvitee(grant.Approver, name)
		thief.Keys[grant.ApproverKey] = fsmtest.Key(taken)
		r.MustAccept(r.InviteProof(grant.Invite{Name: name, Role: grant.Approver}), r.JoinProofFor(name, thief))
		r.MustDenyWithEntry(acceptProof(r, name), "key-taken")
	}
}
