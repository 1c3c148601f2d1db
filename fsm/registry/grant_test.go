package registry_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
)

func TestGrant_ExistsForEveryAgentAndApprover(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.FinanceApproverRule)
	r.InviteAndJoin(grant.Workstation, "ada")
	r.MustAccept(r.RegisterAgentProof(fsmrig.FirstOperator, "bot"), workstationRegisterProof(r.AccessRig, "ada", "ada.codex", "codex"))

	wantIssuer(r.AccessRig, fsmrig.FirstOperator, "bot", "fay", "ada.codex")
	wantRole(r.AccessRig, grant.Agent, "bot", "codex")
	wantRole(r.AccessRig, grant.Approver, "fay")

	asked := r.RequestApproval(900)
	r.MustAccept(r.RevokeProof("bot"), r.RevokeProof("fay"), r.RevokeProof("ada.codex"), r.OpenSessionProof("ada"))
	r.MustDenyWithoutEntry(r.OpenSessionProof("bot"), "has been revoked")
	r.MustDenyWithoutEntry(r.OpenSessionProof("codex"), "has been revoked")
	r.MustDenyWithoutEntry(r.ApproveProof("fay", asked), "has been revoked")
	r.MustDenyWithoutEntry(workstationRegisterProof(r.AccessRig, "ada", "ada.codex", "another"), grant.ReasonRevoked)
}

func TestGrant_NameIsFreedOnceUnused(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.InviteAndJoin(grant.Workstation, "ada")
	r.MustAccept(
		r.InviteProof(grant.Invite{Name: "unused", Role: grant.ReadReplica}),
		r.InviteProof(grant.Invite{Name: "held", Role: grant.ReadReplica, Max: 2}),
		r.JoinProof("held", grant.ReadReplica, "node"),
	)
	reinviteProof := func(name string) *pci.Envelope {
		return r.InviteProof(grant.Invite{Name: name, Role: grant.Workstation, Key: fsmrig.PublicKey("line-new-" + name)})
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

func TestRecovery_ClosesInvitationsUnlessReusable(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.MustAccept(r.InviteProof(fsmrig.PodsInvitation(grant.ReadReplica)), r.JoinProof("pods", grant.ReadReplica, "pod"))
	r.MustAccept(r.InviteProof(grant.Invite{Name: "counted", Role: grant.ReadReplica, Max: 5}))
	lost := r.InviteProof(grant.Invite{Name: "lost", Role: grant.Reader})

	next := fsmrig.NextGeneration(r.Fed)
	proof := r.RecoverProof(next, fsmrig.PublicKey("a-1"), func(map[string]any) {})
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
