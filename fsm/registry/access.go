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

// This file has what operators do with grants, directly or by changing the voters. One operator is enough, except
// for the logins and tokens of operators, and for what a rule trusts. join.go has what invitees and holders do.

// expiresAfter returns [grant.Grant.ExpiresMillis] for a duration from now. A duration of 0 never ends.
func expiresAfter(ex *module.Exec, millis int64) int64 {
	if millis == 0 {
		return 0
	}
	return ex.Now.Clock + millis
}

// applyInvite applies access.invite.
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

// issueGrant stores a grant that an operator has made. A retry changes nothing.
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

func denyUnlessActive(g *grant.Grant, nowMillis int64) error {
	if reason := g.Refusal(nowMillis); reason != "" {
		return module.Deny(pci.RejectRoleViolation, reason)
	}
	return nil
}

// resolveGrantRef returns the grant that an operator names, or denies an unknown one.
func resolveGrantRef(ex *module.Exec, ref grant.Ref) (*grant.Grant, error) {
	g, found, err := loadGrant(ex.Tx, ref.Key)
	if err == nil && (!found || g.Name != ref.Name) {
		err = module.Deny(pci.RejectInvariantFailed, grant.ReasonUnknown)
	}
	return g, err
}

// checkChangeLimit denies a further item of an action that has changed too many grants, since the registry had a
// version. One item can end an invitation with all its holders and their agents.
func (r *Registry) checkChangeLimit(startVersion int64) error {
	if r.summary.Version-startVersion >= grant.ChangesMax {
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonChanges)
	}
	return nil
}

// grantAccess applies access.grant.
func (r *Registry) grantAccess(ex *module.Exec, by signers, batch *grant.Batch) error {
	version := r.summary.Version
	forOperator := false
	relaxesRule := false

	cosigners := ex.Doc.Cosigned(ex.Region.Name, action.AccessGrant, by.proof.Payload.Data, by.cosigned)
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

func (r *Registry) issueBatchItem(
	ex *module.Exec, item *grant.Item, sender federation.Key, cosigners []federation.Key,
) error {
	operator := cmp.Or(item.Operator, sender)
	if !ex.Region.IsOperator(operator) {
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonByDocument)
	}

	// A login ends with its operator. A thief must not keep one by recording it as that of an operator who stays.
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

// acceptGrant accepts a pending grant as far as that takes no vote and no document.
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

// acceptApprover registers the key with which a person signs approvals. It ends with the grant.
func (r *Registry) acceptApprover(ex *module.Exec, g *grant.Grant) error {
	key := g.Key
	if g.IsLogin() {
		// No grant has reserved this key, so it may belong to somebody else by now.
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

// isActiveAs reports whether a grant is a key or a token that has been given a role, and is not revoked.
func isActiveAs(g *grant.Grant, role grant.Role) bool {
	return g.Kind != grant.KindInvitation && g.Role == role && g.State == grant.Active
}

// finalizeGrant activates the grant of a voter, an operator or a region. Enough operators have agreed to it, so it no
// longer ends with an invitation, which one of them could revoke.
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
		// The operator's own key has consented to this login, so it does not end with those who let it in.
		g.IssuedBy = grant.Issuer{Operator: g.Keys[grant.OperatorKey], Entry: ex.Index, Personal: true}
		g.AcceptedBy = nil
	}
	return r.putGrant(ex, g)
}

// revokeAccess applies access.revoke.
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

	if locksOutOperator {
		return by.checkQuorum(ex)
	}
	return nil
}

// finalizeVoterGrant checks the key of a new voter, and settles its grant if it has one.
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

// closeInvitations ends the invitations with a use count after a recovery, because a lost entry may have used any of
// them. Their holders stay. Reusable invitations stay too, like tokens: operators review them before region.reopen.
func (r *Registry) closeInvitations(ex *module.Exec) error {
	r.summary.Version++
	return kv.Save(ex.Tx, stateInvitationsClosed.Key(""), ex.Index)
}
