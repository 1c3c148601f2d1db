package registry

import (
	"cmp"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

// This file implements the operators' actions on grants, including the effects of voter changes. One operator is
// enough, except for operators' logins and tokens, and for changes that relax a rule (trust.go). join.go implements the
// actions of invitees and holders.

// expiresAfter returns [grant.Grant.ExpiresMillis] for a duration from now. A duration of 0 never ends.
func expiresAfter(ex *module.Exec, millis int64) int64 {
	if millis == 0 {
		return 0
	}
	return ex.Now.Clock + millis
}

// applyInvite applies access.invite, which records the public key of a new invitation.
func (r *Registry) applyInvite(ex *module.Exec, by signers, invite *grant.Invite) error {
	invitation := &grant.Grant{
		Name:          invite.Name,
		Kind:          grant.KindInvitation,
		Role:          invite.Role,
		State:         grant.Active,
		Key:           invite.Key,
		Owner:         invite.Owner,
		Teams:         invite.Teams,
		IssuedBy:      by.issuer(ex),
		ExpiresMillis: expiresAfter(ex, invite.ValidMillis),
		ExpiresLog:    ex.Now.Log + invite.ValidMillis,
		Reusable:      invite.Reusable,
		Max:           invite.Max,
		HoldMillis:    invite.HoldMillis,
	}

	if err := by.checkQuorumIfRelaxing(ex, invitationRelaxesRule(ex, invitation)); err != nil {
		return err
	}
	return r.issueGrant(ex, invitation)
}

// issueGrant stores a new grant from an operator. It denies a key or a name that is in use. A retry changes nothing.
func (r *Registry) issueGrant(ex *module.Exec, g *grant.Grant) error {
	existing, found, err := loadGrant(ex.Tx, g.Key)
	if err != nil {
		return err
	}

	if found && existing.Name == g.Name && existing.Kind == g.Kind && existing.Role == g.Role {
		return denyUnlessActive(existing, ex.Now.Clock)
	}
	if err := r.CheckKeyUnused(ex, g.Key); err != nil {
		return err
	}
	if g.Role == grant.ReadReplica {
		if err := checkNotVoterName(ex, g.Name); err != nil {
			return err
		}
	}
	if g.Reusable {
		if err := r.rotateInvitation(ex, g); err != nil {
			return err
		}
	}
	return r.addGrant(ex, g)
}

// denyUnlessActive denies a grant that is not active at nowMillis, with the reason why.
func denyUnlessActive(g *grant.Grant, nowMillis int64) error {
	if reason := g.DenialReason(nowMillis); reason != "" {
		return module.Deny(pci.RejectRoleViolation, reason)
	}
	return nil
}

// resolveGrantRef returns the grant that an operator references. It denies the proof unless both key and name match.
func resolveGrantRef(ex *module.Exec, ref grant.Ref) (*grant.Grant, error) {
	g, found, err := loadGrant(ex.Tx, ref.Key)
	if err == nil && (!found || g.Name != ref.Name) {
		err = module.Deny(pci.RejectInvariantFailed, grant.ReasonUnknown)
	}
	return g, err
}

// checkChangeLimit denies an action that has already made [grant.ChangesMax] changes since the registry was at
// startVersion. Call it before each item. Limiting the number of items would not bound the work, because one item can
// revoke an invitation with all its holders and their agents.
func (r *Registry) checkChangeLimit(startVersion int64) error {
	if r.summary.Version-startVersion >= grant.ChangesMax {
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonChanges)
	}
	return nil
}

// grantAccess applies access.grant, which adds keys and tokens, and accepts pending grants. It requires a quorum of
// operators if one of the grants is an operator's, or relaxes a rule.
func (r *Registry) grantAccess(ex *module.Exec, by signers, batch *grant.Batch) error {
	version := r.summary.Version
	forOperator := false
	relaxesRule := false

	cosigners := ex.Doc.ValidCosigners(ex.Region.Name, action.AccessGrant, by.proof.Payload.Data, by.cosigned)
	for i := range batch.Add {
		if err := r.checkChangeLimit(version); err != nil {
			return err
		}
		if err := r.issueBatchItem(ex, &batch.Add[i], by.sender(), cosigners); err != nil {
			return err
		}
		forOperator = forOperator || batch.Add[i].Role == grant.Operator
	}

	for _, ref := range batch.Accept {
		g, err := resolveGrantRef(ex, ref)
		if err != nil {
			return err
		}

		isNewApprover := g.Role == grant.Approver && g.State == grant.Pending
		if isNewApprover && len(ref.Teams) > 0 {
			g.Teams = ref.Teams
		}
		if err := r.acceptGrant(ex, g, by.issuer(ex)); err != nil {
			return err
		}
		forOperator = forOperator || g.Role == grant.Operator
		relaxesRule = relaxesRule || (isNewApprover && approverRelaxesRule(ex, g.Teams))
	}

	if forOperator {
		return by.checkQuorum(ex)
	}
	return by.checkQuorumIfRelaxing(ex, relaxesRule)
}

// issueBatchItem issues the key or token in one item of access.grant. Its issuer is the item's operator, or else the
// sender.
func (r *Registry) issueBatchItem(
	ex *module.Exec, item *grant.Item, sender federation.Key, cosigners []federation.Key,
) error {
	operator := cmp.Or(item.Operator, sender)
	if !ex.Region.IsOperator(operator) {
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonByDocument)
	}

	// A login is revoked with its operator. The holder of a stolen key must not be able to keep one by attributing it
	// to an operator who stays.
	if operator != sender && !slices.Contains(cosigners, operator) {
		return module.Deny(pci.RejectSignature, grant.ReasonConsent)
	}

	return r.issueGrant(ex, &grant.Grant{
		Name:          item.Name,
		Kind:          item.Kind,
		Role:          item.Role,
		State:         grant.Active,
		Key:           item.Key,
		Owner:         item.Owner,
		IssuedBy:      grant.Issuer{Operator: operator, Entry: ex.Index, Personal: item.Role == grant.Operator},
		ExpiresMillis: expiresAfter(ex, item.ValidMillis),
	})
}

// acceptGrant accepts a pending grant. An approver, or another login of a current operator, becomes active. A future
// voter may only follow as a read replica until region.voter adds it. It denies new operators and regions, which only a
// federation document can admit.
func (r *Registry) acceptGrant(ex *module.Exec, g *grant.Grant, by grant.Issuer) error {
	if g.StateAt(ex.Now.Clock) != grant.Pending {
		return denyUnlessActive(g, ex.Now.Clock)
	}

	g.AcceptedBy = &by
	switch {
	case g.Role == grant.Voter:
		g.Accepted = true
		return r.putGrant(ex, g)
	case g.Role == grant.Approver:
		return r.acceptApprover(ex, g)
	case g.Role == grant.Operator && ex.Region.IsOperator(g.Keys[grant.OperatorKey]):
		return r.finalizeGrant(ex, g)
	default:
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonByDocument)
	}
}

// acceptApprover activates an approver's grant, and registers the key that signs its approvals as an agent that is
// bound to the grant.
func (r *Registry) acceptApprover(ex *module.Exec, g *grant.Grant) error {
	key := g.Key
	if g.IsLogin() {
		// No grant has reserved this key, so it may belong to someone else by now.
		key = g.Keys[grant.ApproverKey]
		if err := r.CheckKeyUnused(ex, key); err != nil {
			return err
		}
	}

	g.Accepted = true
	g.State = grant.Active
	agent := newAgentForGrant(g, grant.ApproverID(key), key)
	agent.Approver = true
	return r.admitAgent(ex, g, agent)
}

// isActiveAs reports whether g is a key or a token, not an invitation, with the given role and the stored state active.
func isActiveAs(g *grant.Grant, role grant.Role) bool {
	return g.Kind != grant.KindInvitation && g.Role == role && g.State == grant.Active
}

// finalizeGrant activates the grant of a voter, an operator or a region, and detaches it from its invitation. A quorum
// of operators has agreed to it, so a single operator must not be able to end it by revoking the invitation.
func (r *Registry) finalizeGrant(ex *module.Exec, g *grant.Grant) error {
	if err := r.unlistGrant(ex, g); err != nil {
		return err
	}

	g.State = grant.Active
	g.Accepted = true
	g.Parent = federation.Key{}
	g.Leased = false
	g.ExpiresMillis = 0
	if g.Role == grant.Operator {
		// The operator's own key has consented to this login, so it is not revoked with the operators who admitted it.
		g.IssuedBy = grant.Issuer{Operator: g.Keys[grant.OperatorKey], Entry: ex.Index, Personal: true}
		g.AcceptedBy = nil
	}
	return r.putGrant(ex, g)
}

// revokeAccess applies access.revoke. It denies the grants of active voters and regions, which end only when they are
// removed.
func (r *Registry) revokeAccess(ex *module.Exec, by signers, refs []grant.Ref) error {
	version := r.summary.Version
	locksOutOperator := false
	for _, ref := range refs {
		if err := r.checkChangeLimit(version); err != nil {
			return err
		}

		g, err := resolveGrantRef(ex, ref)
		switch {
		case err != nil:
			return err
		case isActiveAs(g, grant.Voter):
			return module.Deny(pci.RejectInvariantFailed, grant.ReasonVotes)
		case isActiveAs(g, grant.Region):
			return module.Deny(pci.RejectInvariantFailed, grant.ReasonByDocument)
		case g.RoleAt(ex.Now.Clock) == grant.Operator && g.IssuedBy.Operator != by.sender():
			locksOutOperator = true
		}

		if err := r.revokeGrant(ex, g); err != nil {
			return err
		}
	}

	// One operator alone must not be able to lock out another.
	if locksOutOperator {
		return by.checkQuorum(ex)
	}
	return nil
}

// finalizeVoterGrant denies a new voter's key if it has another role or was revoked. If the key has a node's grant, it
// makes that an active voter's grant.
func (r *Registry) finalizeVoterGrant(ex *module.Exec, node federation.Key, by grant.Issuer) error {
	if err := r.checkKeyUnregistered(ex, node); err != nil {
		return err
	}

	g, found, err := loadGrant(ex.Tx, node)
	isNode := g.Kind == grant.KindKey && (g.Role == grant.ReadReplica || g.Role == grant.Voter)
	switch {
	case err != nil || !found:
		return err
	case !isNode:
		return module.Deny(pci.RejectInvariantFailed, reasonKeyTaken)
	case g.State == grant.Revoked:
		return module.Deny(pci.RejectRoleViolation, grant.ReasonRevoked)
	}

	g.Role = grant.Voter
	g.AcceptedBy = &by
	return r.finalizeGrant(ex, g)
}

// closeInvitations closes all invitations with a use count after a recovery, because a lost entry may have used any of
// them. It stores only the entry's index, which [loadGrant] applies. Existing holders keep their access. Reusable
// invitations stay open too, like tokens: operators review them before region.reopen.
func (r *Registry) closeInvitations(ex *module.Exec) error {
	r.summary.Version++
	return kv.Save(ex.Tx, stateInvitationsClosed.Key(""), ex.Index)
}
