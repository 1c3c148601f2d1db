package registry

import (
	"cmp"
	"errors"
	"slices"

	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
)

// This file has what operators do with grants, directly or by changing the voters or the document. One operator is
// enough, except for the logins and tokens of operators. join.go has what invitees and holders do.

// expiresAfter returns [grant.Grant.ExpiresMillis] for a duration from now. A duration of 0 never ends.
func expiresAfter(ex *module.Exec, millis int64) int64 {
	if millis == 0 {
		return 0
	}
	return ex.Now.Clock + millis
}

// invite applies access.invite.
func (r *Registry) invite(ex *module.Exec, operator federation.Key, invite *grant.Invite) error {
	return r.issueGrant(ex, &grant.Grant{
		Name:          invite.Name,
		Kind:          grant.KindInvitation,
		Role:          invite.Role,
		State:         grant.Active,
		Key:           invite.Key,
		Owner:         invite.Owner,
		Teams:         invite.Teams,
		Operator:      operator,
		ExpiresMillis: expiresAfter(ex, invite.ValidMillis),
		ExpiresLog:    ex.Now.Log + invite.ValidMillis,
		Reusable:      invite.Reusable,
		Max:           invite.Max,
		HoldMillis:    invite.HoldMillis,
	})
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

// grantAccess applies access.grant.
func (r *Registry) grantAccess(ex *module.Exec, env *pci.Envelope, act *Action) error {
	batch := &act.access.Batch
	operator := federation.Key(env.Sender.PublicKey)
	forOperator := false

	cosigners := ex.Doc.Cosigned(ex.Region.Name, act.name, env.Payload.Data, act.cosigned)
	for i := range batch.Add {
		if err := r.addItem(ex, &batch.Add[i], operator, cosigners); err != nil {
			return err
		}
		forOperator = forOperator || batch.Add[i].Role == grant.Operator
	}

	for _, ref := range batch.Accept {
		g, err := namedGrant(ex, ref)
		if err == nil {
			err = r.acceptGrant(ex, g, operator)
		}
		if err != nil {
			return err
		}
		forOperator = forOperator || g.Role == grant.Operator
	}

	if forOperator {
		if err := CheckOperators(ex, env, act.cosigned); err != nil {
			return err
		}
	}
	return r.takeOverAll(ex, batch.From, operator)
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
		Operator:      operator,
		ExpiresMillis: expiresAfter(ex, item.ValidMillis),
	})
}

// acceptGrant accepts a pending grant as far as that takes no vote and no document, or takes over an orphaned one.
func (r *Registry) acceptGrant(ex *module.Exec, g *grant.Grant, operator federation.Key) error {
	switch state := g.StateAt(ex.Now.Clock); {
	case state == grant.Orphaned:
		return r.takeOver(ex, g, operator)
	case state != grant.Pending:
		return denyUnlessActive(g, ex.Now.Clock)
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

// takeOver makes an operator answer for a grant and for all that it admitted.
func (r *Registry) takeOver(ex *module.Exec, g *grant.Grant, operator federation.Key) error {
	g.Operator = operator
	g.Orphaned = false
	if err := r.putGrant(ex, g); err != nil {
		return err
	}
	return eachOpenGrant(ex, openUnder(g.Key), func(holder *grant.Grant) error {
		return r.takeOver(ex, holder, operator)
	})
}

// takeOverAll moves the grants of one operator to another. from may be zero. Logins stay, because an operator who took
// over another's login could then revoke it alone.
func (r *Registry) takeOverAll(ex *module.Exec, from, to federation.Key) error {
	if from == (federation.Key{}) {
		return nil
	}

	return eachOpenGrant(ex, stateGrantOpen, func(g *grant.Grant) error {
		if g.Operator != from || isSettled(g, grant.Operator) {
			return nil
		}
		g.Operator = to
		g.Orphaned = false
		return r.putGrant(ex, g)
	})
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
	g.Orphaned = false
	g.Leased = false
	g.ExpiresMillis = 0
	if g.Role == grant.Operator {
		g.Operator = g.Keys[grant.OperatorKey]
	}
	return r.putGrant(ex, g)
}

// revokeAccess applies access.revoke.
func (r *Registry) revokeAccess(ex *module.Exec, env *pci.Envelope, act *Action) error {
	locksOut := false
	for _, ref := range act.access.Revoke {
		g, err := namedGrant(ex, ref)
		switch {
		case err != nil:
			return err
		case isSettled(g, grant.Voter):
			return module.Deny(pci.RejectInvariantFailed, grant.ReasonVotes)
		case isSettled(g, grant.Region):
			return module.Deny(pci.RejectInvariantFailed, grant.ReasonByDocument)
		case g.RoleAt(ex.Now.Clock) == grant.Operator && g.Operator != env.Sender.PublicKey:
			locksOut = true
		}

		if err := r.revokeGrant(ex, g); err != nil {
			return err
		}
	}

	if locksOut {
		return CheckOperators(ex, env, act.cosigned)
	}
	return nil
}

// settleVoter checks the key of a new voter, and settles its grant if it has one.
func (r *Registry) settleVoter(ex *module.Exec, node federation.Key) error {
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
	return r.settleGrant(ex, g)
}

// Adopt brings the grants in line with the document that has just become active. before is the region as it was.
func (r *Registry) Adopt(ex *module.Exec, before *federation.Region) error {
	return eachOpenGrant(ex, stateGrantOpen, func(g *grant.Grant) error {
		operatorLeft := !ex.Region.IsOperator(g.Operator)
		_, regionStays := ex.Doc.Region(g.Label)

		switch {
		case g.State == grant.Pending && documentAccepts(ex, g, before):
			return r.settleGrant(ex, g)
		case isSettled(g, grant.Operator) && operatorLeft, isSettled(g, grant.Region) && !regionStays:
			return r.revokeGrant(ex, g)
		case !operatorLeft, g.Orphaned, isSettled(g, grant.Voter), isSettled(g, grant.Region):
			return nil
		default:
			g.Orphaned = true
			return r.putGrant(ex, g)
		}
	})
}

// documentAccepts reports whether the active document has added the operator or the region that waits. An operator
// must be new: otherwise any document would accept a login that somebody has requested with a stolen operator key.
func documentAccepts(ex *module.Exec, g *grant.Grant, before *federation.Region) bool {
	if g.Role == grant.Operator {
		key := g.Keys[grant.OperatorKey]
		return ex.Region.IsOperator(key) && !before.IsOperator(key)
	}

	region, listed := ex.Doc.Region(g.Label)
	return g.Role == grant.Region && listed && region.LogKey == g.Keys[grant.LogKey]
}

// seedLogins records the logins of the document with which the ledger begins.
func (r *Registry) seedLogins(ex *module.Exec) error {
	for _, login := range ex.Region.Logins {
		if !ex.Region.IsOperator(login.Operator) {
			continue
		}

		err := r.addGrant(ex, &grant.Grant{
			Name:     outcome.OperatorID(login.Operator),
			Kind:     grant.KindKey,
			Role:     grant.Operator,
			State:    grant.Active,
			Key:      login.Key,
			Operator: login.Operator,
		})

		// Two operators' keys can be made to begin alike. That must not stop the nodes that copy this ledger.
		if _, nameTaken := errors.AsType[*pci.Reject](err); err != nil && !nameTaken {
			return err
		}
	}
	return nil
}

// closeInvitations ends all invitations after a recovery, because a lost entry may have used or revoked any of them.
// Their holders stay.
func (r *Registry) closeInvitations(ex *module.Exec) error {
	return eachOpenGrant(ex, stateGrantOpen, func(g *grant.Grant) error {
		if g.Kind != grant.KindInvitation {
			return nil
		}
		g.State = grant.Closed
		return r.putGrant(ex, g)
	})
}
