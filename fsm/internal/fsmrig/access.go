package fsmrig

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

// FirstOperator is the label of the key of region a's operator in a federation of [fsmtest.New].
const FirstOperator = "a-operator"

// AccessRig is a [Rig] for invitations, grants and actions of several operators. It names each key by the label from
// which [fsmtest.Key] derives it. The key of an invitation has the label "line-" followed by the invitation's name.
type AccessRig struct {
	*Rig
	NonceCount int // nonces used so far
}

// NewAccessRig returns a rig for a single region with three voters. When the test ends, its store must pass fsck.
func NewAccessRig(t *testing.T, change ...func(*federation.Document)) *AccessRig {
	t.Helper()
	r := &AccessRig{Rig: New(t, fsmtest.New(1, 3, change...))}
	t.Cleanup(r.MustPassFsck) // another region must compute the same entries and the same state
	return r
}

// MustAccept submits proofs in one command, and fails the test unless all of them are accepted.
func (r *AccessRig) MustAccept(proofs ...*pci.Envelope) {
	r.T.Helper()
	for i, rec := range r.Submit(proofs...) {
		if !rec.Accepted() {
			r.T.Fatalf("proof %d, %s: got %v (%s), want success", i, rec.Action, rec.Code, rec.Reason)
		}
	}
}

// MustDenyWithEntry submits a proof. It must be denied for this reason, get an entry, and change no grant.
func (r *AccessRig) MustDenyWithEntry(proof *pci.Envelope, reason string) {
	r.T.Helper()
	version := r.View().AccessVersion()
	rec := r.Submit(proof)[0]
	if rec.Reason != reason || !rec.HasEntry || r.View().AccessVersion() != version {
		r.T.Errorf("%s: got %v (%s), has an entry: %t; want %s in an entry, and no change",
			rec.Action, rec.Code, rec.Reason, rec.HasEntry, reason)
	}
}

// MustDenyWithoutEntry submits a proof. It must be denied without an entry, for a reason that contains the given one.
func (r *AccessRig) MustDenyWithoutEntry(proof *pci.Envelope, reason string) {
	r.T.Helper()
	size := r.Size()
	rec := r.Submit(proof)[0]
	if rec.Accepted() || r.Size() != size || !strings.Contains(rec.Reason, reason) {
		r.T.Errorf("%s: got %v (%s) and %d entries, want %q and none",
			rec.Action, rec.Code, rec.Reason, r.Size()-size, reason)
	}
}

// WantDenialWithoutEntry checks that a receipt is a denial without an entry, and that its message contains says.
func (r *AccessRig) WantDenialWithoutEntry(rec fsm.Receipt, says string) {
	r.T.Helper()
	if rec.Accepted() || rec.HasEntry || !strings.Contains(rec.Message(), says) {
		r.T.Errorf("got %v (%s), has an entry: %t; want %q and none", rec.Code, rec.Message(), rec.HasEntry, says)
	}
}

// RefreshDraft gives a draft the rig's time and a new nonce.
func (r *AccessRig) RefreshDraft(d *pci.Draft) {
	r.NonceCount++
	d.Nonce = fsmtest.Key(fmt.Sprint("nonce ", r.NonceCount)).Seed()
	d.Timestamp = time.UnixMilli(r.Now)
}

// DraftSigner returns a function that refreshes a draft and signs it with the key of a label. The function accepts the
// results of a constructor such as [grant.JoinDraft].
func (r *AccessRig) DraftSigner(label string, change ...func(*pci.Draft)) func(pci.Draft, error) *pci.Envelope {
	return func(d pci.Draft, draftErr error) *pci.Envelope {
		r.RefreshDraft(&d)
		for _, c := range change {
			c(&d)
		}

		env, err := pci.Sign(d, fsmtest.Key(label))
		if err := errors.Join(draftErr, err); err != nil {
			r.T.Fatal(err)
		}
		return env
	}
}

// OperatorProofBy returns the proof of an operator's action. The first signer sends it, and the others cosign, which
// modifies data. Without signers, [FirstOperator] sends it.
func (r *AccessRig) OperatorProofBy(name string, data map[string]any, signers ...string) *pci.Envelope {
	if len(signers) == 0 {
		signers = []string{FirstOperator}
	}

	cosigners := &federation.Cosigners{AtMillis: r.Now}
	for _, label := range signers[1:] {
		if err := r.Fed.Document.Cosign("a", name, data, cosigners, fsmtest.Key(label)); err != nil {
			r.T.Fatal(err)
		}
	}
	return r.Fed.Keyholder(fsmtest.Key(signers[0]), r.Now).Sign(name, data, "", r.RefreshDraft)
}

// PodsInvitation returns the reusable invitation "pods", which is valid for a year.
func PodsInvitation(role grant.Role) grant.Invite {
	return grant.Invite{Name: "pods", Role: role, Reusable: true, ValidMillis: 365 * 24 * grant.HourMillis}
}

// InviteProof returns the first operator's access.invite. If the invitation has no key, it gets the one for its name.
func (r *AccessRig) InviteProof(invite grant.Invite) *pci.Envelope {
	if invite.Key == (federation.Key{}) {
		invite.Key = PublicKey("line-" + invite.Name)
	}
	return r.OperatorProofBy(action.AccessInvite, invite.Data(r.Fed.Document, "a"))
}

// NewInvitee returns an invitee with the key of a label, and the additional keys that its role needs. Their labels are
// label, a hyphen and the purpose, such as "ada-approver".
func NewInvitee(role grant.Role, label string) grant.Invitee {
	purposes := map[grant.Role][]grant.Purpose{
		grant.Workstation: {grant.ApproverKey},
		grant.Approver:    {grant.ApproverKey},
		grant.Operator:    {grant.OperatorKey},
		grant.Region:      {grant.LogKey, grant.CosignKey, grant.OperatorKey},
	}

	n := grant.Invitee{Role: role, Key: fsmtest.Key(label), Label: label, Keys: map[grant.Purpose]pci.Signer{}}
	for _, purpose := range purposes[role] {
		n.Keys[purpose] = fsmtest.Key(label + "-" + string(purpose))
	}
	return n
}

// JoinProofFor returns the access.join with which an invitee redeems the named invitation.
func (r *AccessRig) JoinProofFor(invitation string, n grant.Invitee, change ...func(*pci.Draft)) *pci.Envelope {
	line := "line-" + invitation
	return r.DraftSigner(line, change...)(grant.JoinDraft(r.Fed.Document, "a", PublicKey(line), n))
}

// JoinProof is [AccessRig.JoinProofFor] for the result of [NewInvitee].
func (r *AccessRig) JoinProof(invitation string, role grant.Role, label string) *pci.Envelope {
	return r.JoinProofFor(invitation, NewInvitee(role, label))
}

// InviteAndJoin submits a single-use invitation and the join that redeems it. The label names the invitation, the new
// grant and its key.
func (r *AccessRig) InviteAndJoin(role grant.Role, label string) {
	r.T.Helper()
	r.MustAccept(r.InviteProof(grant.Invite{Name: label, Role: role}), r.JoinProof(label, role, label))
}

// JoinInstances submits the [PodsInvitation] for agents, and a join for each label. They become instances of one agent.
func (r *AccessRig) JoinInstances(labels ...string) {
	r.T.Helper()
	r.MustAccept(r.InviteProof(PodsInvitation(grant.Agent)))
	for _, label := range labels {
		r.MustAccept(r.JoinProof("pods", grant.Agent, label))
	}
}

// RenewProof returns the access.renew with which a key extends its lease.
func (r *AccessRig) RenewProof(label string) *pci.Envelope {
	return r.DraftSigner(label)(grant.RenewDraft(r.Fed.Document, "a", PublicKey(label)))
}

// ReleaseProof returns the access.release with which a key ends its lease.
func (r *AccessRig) ReleaseProof(label string) *pci.Envelope {
	return r.DraftSigner(label)(grant.ReleaseDraft(r.Fed.Document, "a", PublicKey(label)))
}

// GrantRef returns the reference to the existing grant with a name.
func (r *AccessRig) GrantRef(name string) grant.Ref {
	r.T.Helper()
	g, err := r.View().Registry().Grant(name)
	if err != nil {
		r.T.Fatal(err)
	}
	return grant.Ref{Name: name, Key: g.Key}
}

// AccessGrantProof returns the operators' access.grant for a batch.
func (r *AccessRig) AccessGrantProof(batch grant.Batch, signers ...string) *pci.Envelope {
	return r.OperatorProofBy(action.AccessGrant, batch.Data(r.Fed.Document, "a"), signers...)
}

// AddGrantProof returns the operators' access.grant that adds one key or token.
func (r *AccessRig) AddGrantProof(item grant.Item, signers ...string) *pci.Envelope {
	return r.AccessGrantProof(grant.Batch{Add: []grant.Item{item}}, signers...)
}

// RevokeProof returns the operators' access.revoke for the existing grant with a name.
func (r *AccessRig) RevokeProof(name string, signers ...string) *pci.Envelope {
	return r.OperatorProofBy(action.AccessRevoke, grant.RevokeData(r.Fed.Document, "a", r.GrantRef(name)), signers...)
}

// RegisterAgentProof returns the agent.register with which an operator registers the key of a label. The label is also
// the agent's ID and its owner.
func (r *AccessRig) RegisterAgentProof(signer, label string) *pci.Envelope {
	return r.OperatorProofBy(action.AgentRegister, RegisterData(label, HexKey(label), label), signer)
}

// SetTeamsProof returns the first operator's agent.teams that replaces the teams of an agent or a grant.
func (r *AccessRig) SetTeamsProof(name string, teams ...any) *pci.Envelope {
	return r.OperatorProofBy(action.AgentTeams, RegionData("agent_id", name, "teams", append([]any{}, teams...)))
}

// AgentByLabel returns the registered agent that has the key of a label.
func (r *AccessRig) AgentByLabel(label string) *registry.Agent {
	r.T.Helper()
	agent, err := r.View().Registry().AgentByKey(PublicKey(label))
	if err != nil {
		r.T.Fatal(err)
	}
	return agent
}

// OpenSessionProof returns a session.open for a new session, signed by the registered agent with the key of a label.
// Tests submit it to see whether that agent still has access.
func (r *AccessRig) OpenSessionProof(label string) *pci.Envelope {
	r.T.Helper()
	sender := r.Fed.Agent(r.AgentByLabel(label).ID, r.Now)
	sender.Key = fsmtest.Key(label)
	return sender.Sign(action.SessionOpen, OpenData(fmt.Sprint("s", r.NonceCount)), "", r.RefreshDraft)
}

// CallProof returns a proof with which the agent with the key of a label calls a tool. It does not submit that proof,
// but first submits a session.open, so that each call has its own session. more has pairs of field names and values.
func (r *AccessRig) CallProof(label, tool string, more ...any) *pci.Envelope {
	r.T.Helper()
	session := fmt.Sprint("s", r.NonceCount)
	opened := r.SubmitExpect(pci.Success, r.OpenSessionProof(label))

	sender := r.Fed.Agent(r.AgentByLabel(label).ID, r.Now)
	sender.Key = fsmtest.Key(label)
	step := fsmtest.Transition(session, "computing", append(more, "tool", tool)...)
	return sender.Sign(action.SessionTransition, step, opened.Head, r.RefreshDraft)
}

// RefundProof is [AccessRig.CallProof] for the tool "refund" with an amount.
func (r *AccessRig) RefundProof(label string, amount int64, more ...any) *pci.Envelope {
	r.T.Helper()
	amounts := map[string]any{"amount": amount * effect.AmountUnit}
	return r.CallProof(label, "refund", append(more, "amounts", amounts)...)
}
