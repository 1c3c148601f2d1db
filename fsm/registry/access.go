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

// invite applies access.invite.
func (r *Registry) invite(ex *module.Exec, by signers, invite *grant.Invite) error {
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

	if err := by.checkTrust(ex, trustsInvitees(ex, invitation)); err != nil {
		return err
	}
	return r.issueGrant(ex, invitation)
}

// issueGrant stores a grant that an operator has made. A retry changes nothing.
func (r *Registry) issueGrant(ex *module.Exec, g *grant.Grant) error {
	was, found, err := loadGrant(ex.Tx, g.Key)
	if err != nil {
		return err
	}

	if found && was.Name == g.Name && was.Kind == g.Kind && was.Role == g.Role {
		return denyUnlessActive(was, ex.Now.Clock)
	}
	if err := r.CheckKeyUnused(ex, g.Key); err != nil {
		return err
	}
	if g.Role == grant.ReadReplica {
		if err := denyVotersName(ex, g.Name); err != nil {
			return err
		}
	}
	if g.Reusable {
		if err := r.rotate(ex, g); err != nil {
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

// namedGrant returns the grant that an operator names, or denies an unknown one.
func namedGrant(ex *module.Exec, ref grant.Ref) (*grant.Grant, error) {
	g, found, err := loadGrant(ex.Tx, ref.Key)
	if err == nil && (!found || g.Name != ref.Name) {
		err = module.Deny(pci.RejectInvariantFailed, grant.ReasonUnknown)
	}
	return g, err
}

// checkChanges denies a further item of an action that has changed too many grants, since the registry had a version.
// One item can end an invitation with all its holders and their agents.
func (r *Registry) checkChanges(since int64) error {
	if r.summary.Version-since >= grant.ChangesMax {
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonChanges)
	}
	return nil
}

// grantAccess applies access.grant.
func (r *Registry) grantAccess(ex *module.Exec, by signers, batch *grant.Batch) error {
	version := r.summary.Version
	forOperator := false
	trusted := false

	cosigners := ex.Doc.Cosigned(ex.Region.Name, action.AccessGrant, by.proof.Payload.Data, by.cosigned)
	for i := range batch.Add {
		if err := r.checkChanges(version); err != nil {
			return err
		}
		if err := r.addItem(ex, &batch.Add[i], by.sender(), cosigners); err != nil {
			return err
		}
		forOperator = forOperator || batch.Add[i].Role == grant.Operator
	}

	for _, ref := range batch.Accept {
		g, err := namedGrant(ex, ref)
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
		trusted = trusted || (isNewApprover && trustsApprover(ex, g.Teams))
	}

	if forOperator {
		return by.checkQuorum(ex)
	}
	return by.checkTrust(ex, trusted)
}

func (r *Registry) addItem(ex *module.Exec, item *grant.Item, sender federation.Key, cosigners []federation.Key) error {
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
		return r.settleGrant(ex, g)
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
	agent := agentOfGrant(g, grant.ApproverID(key), key)
	agent.Approver = true
	return r.admitAgent(ex, g, agent)
}

// isSettled reports whether a grant is a key or a token that has been given a role, and is not revoked.
func isSettled(g *grant.Grant, role grant.Role) bool {
	return g.Kind != grant.KindInvitation && g.Role == role && g.State == grant.Active
}

// settleGrant activates the grant of a voter, an operator or a region. Enough operators have agreed to it, so it no
// longer ends with an invitation, which one of them could revoke.
func (r *Registry) settleGrant(ex *module.Exec, g *grant.Grant) error {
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
	locksOut := false
	for _, ref := range refs {
		if err := r.checkChanges(version); err != nil {
			return err
		}

		g, err := namedGrant(ex, ref)
		switch {
		case err != nil:
			return err
		case isSettled(g, grant.Voter):
			return module.Deny(pci.RejectInvariantFailed, grant.ReasonVotes)
		case isSettled(g, grant.Region):
			return module.Deny(pci.RejectInvariantFailed, grant.ReasonByDocument)
		case g.RoleAt(ex.Now.Clock) == grant.Operator && g.IssuedBy.Operator != by.sender():
			locksOut = true
		}

		if err := r.revokeGrant(ex, g); err != nil {
			return err
		}
	}

	if locksOut {
		return by.checkQuorum(ex)
	}
	return nil
}

// settleVoter checks the key of a new voter, and settles its grant if it has one.
func (r *Registry) settleVoter(ex *module.Exec, node federation.Key, by grant.Issuer) error {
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
	return r.settleGrant(ex, g)
}

// closeInvitations ends the invitations with a use count after a recovery, because a lost entry may have used any of
// them. Their holders stay. Reusable invitations stay too, like tokens: operators review them before region.reopen.
func (r *Registry) closeInvitations(ex *module.Exec) error {
	r.summary.Version++
	return kv.Save(ex.Tx, stateClosed.Key(""), ex.Index)
}
