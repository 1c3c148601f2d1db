package fsm

import (
	"cmp"
	"errors"
	"slices"

	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
)

// This file has what operators do with grants, directly or by changing the voters or the document. One operator is
// enough, except for the logins and tokens of operators. action_join.go has what newcomers and holders do.

func (a *parsedAction) readAccess(data *pci.Object) {
	a.access = grant.Read(a.name, data)
	if a.name == action.AccessGrant || a.name == action.AccessRevoke {
		a.cosigned = federation.ReadCosigners(data)
	}

	checkID := func(member, id string) {
		if err := entry.CheckAgentID(id); id != "" && err != nil {
			data.Failf("%s: %v", member, err)
		}
	}
	checkID("data.owner", a.access.Invite.Owner)
	checkID("data.agent_id", a.access.Register.AgentID)
	for i := range a.access.Batch.Add {
		checkID("data.add.owner", a.access.Batch.Add[i].Owner)
	}
}

// checkLedger denies an access.* action that was signed for another ledger. Anybody can replay one, so the denial
// must make no entry.
func (a *parsedAction) checkLedger(doc *federation.Document, region string) error {
	if a.access != nil && a.access.Ledger != grant.Ledger(doc, region) {
		return module.Deny(pci.RejectRoleViolation, grant.ReasonLedger)
	}
	return nil
}

// expiresAfter returns [grant.Grant.ExpiresMillis] for a duration from now. A duration of 0 never ends.
func (m *Machine) expiresAfter(millis int64) int64 {
	if millis == 0 {
		return 0
	}
	return m.clock + millis
}

// invite applies access.invite.
func (m *Machine) invite(eval *evaluation) error {
	invite := &eval.act.access.Invite
	return m.issueGrant(&grant.Grant{
		Name:          invite.Name,
		Kind:          grant.KindInvitation,
		Role:          invite.Role,
		State:         grant.Active,
		Key:           invite.Key,
		Owner:         invite.Owner,
		Teams:         invite.Teams,
		Operator:      eval.env.Sender.PublicKey,
		ExpiresMillis: m.expiresAfter(invite.ValidMillis),
		ExpiresLog:    eval.at.Log + invite.ValidMillis,
		Reusable:      invite.Reusable,
		Max:           invite.Max,
		HoldMillis:    invite.HoldMillis,
	})
}

// issueGrant stores a grant that an operator has made. A retry changes nothing.
func (m *Machine) issueGrant(g *grant.Grant) error {
	was, found, err := m.grants().byKey(g.Key)
	if err != nil {
		return err
	}

	if found && was.Name == g.Name && was.Kind == g.Kind && was.Role == g.Role {
		return refuseUnlessActive(was, m.clock)
	}
	if err := m.checkKeyUnused(m.scratch, g.Key); err != nil {
		return err
	}
	return m.addGrant(g)
}

func refuseUnlessActive(g *grant.Grant, nowMillis int64) error {
	if reason := g.Refusal(nowMillis); reason != "" {
		return module.Deny(pci.RejectRoleViolation, reason)
	}
	return nil
}

// namedGrant returns the grant that an operator names, or denies an unknown one.
func (m *Machine) namedGrant(ref grant.Ref) (*grant.Grant, error) {
	g, found, err := m.grants().byKey(ref.Key)
	if err == nil && (!found || g.Name != ref.Name) {
		err = module.Deny(pci.RejectInvariantFailed, grant.ReasonUnknown)
	}
	return g, err
}

// grantAccess applies access.grant.
func (m *Machine) grantAccess(eval *evaluation) error {
	batch := &eval.act.access.Batch
	operator := federation.Key(eval.env.Sender.PublicKey)
	forOperator := false

	cosigners := m.doc.Cosigned(m.cfg.Region, eval.act.name, eval.env.Payload.Data, eval.act.cosigned)
	for i := range batch.Add {
		if err := m.addItem(&batch.Add[i], operator, cosigners); err != nil {
			return err
		}
		forOperator = forOperator || batch.Add[i].Role == grant.Operator
	}

	for _, ref := range batch.Accept {
		g, err := m.namedGrant(ref)
		if err == nil {
			err = m.acceptGrant(g, operator)
		}
		if err != nil {
			return err
		}
		forOperator = forOperator || g.Role == grant.Operator
	}

	if forOperator {
		if err := m.checkOperators(eval); err != nil {
			return err
		}
	}
	return m.takeOverAll(batch.From, operator)
}

func (m *Machine) addItem(item *grant.Item, sender federation.Key, cosigners []federation.Key) error {
	operator := cmp.Or(item.Operator, sender)
	if !m.region.IsOperator(operator) {
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonByDocument)
	}

	// A login ends with its operator. A thief must not keep one by recording it as that of an operator who stays.
	if operator != sender && !slices.Contains(cosigners, operator) {
		return module.Deny(pci.RejectSignature, grant.ReasonConsent)
	}

	return m.issueGrant(&grant.Grant{
		Name:          item.Name,
		Kind:          item.Kind,
		Role:          item.Role,
		State:         grant.Active,
		Key:           item.Key,
		Owner:         item.Owner,
		Operator:      operator,
		ExpiresMillis: m.expiresAfter(item.ValidMillis),
	})
}

// acceptGrant accepts a waiting grant as far as that takes no vote and no document, or takes over an orphaned one.
func (m *Machine) acceptGrant(g *grant.Grant, operator federation.Key) error {
	switch state := g.StateAt(m.clock); {
	case state == grant.Orphaned:
		return m.takeOver(g, operator)
	case state != grant.Pending:
		return refuseUnlessActive(g, m.clock)
	case g.Role == grant.Voter:
		g.Accepted = true
		return m.putGrant(g)
	case g.Role == grant.Approver:
		return m.acceptApprover(g)
	case g.Role == grant.Operator && m.region.IsOperator(g.Keys[grant.OperatorKey]):
		return m.settleGrant(g)
	default:
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonByDocument)
	}
}

// acceptApprover registers the key with which a person signs approvals. It ends with the grant.
func (m *Machine) acceptApprover(g *grant.Grant) error {
	key := g.Key
	if g.IsLogin() {
		// No grant has reserved this key, so it may belong to somebody else by now.
		key = g.Keys[grant.ApproverKey]
		if err := m.checkKeyUnused(m.scratch, key); err != nil {
			return err
		}
	}

	g.Accepted = true
	g.State = grant.Active
	agent := agentOfGrant(g, grant.ApproverID(key), key)
	agent.Approver = true
	return m.admitAgent(g, agent)
}

// takeOver makes an operator answer for a grant and for all that it admitted.
func (m *Machine) takeOver(g *grant.Grant, operator federation.Key) error {
	g.Operator = operator
	g.Orphaned = false
	if err := m.putGrant(g); err != nil {
		return err
	}
	return m.eachOpenGrant(openUnder(g.Key), func(holder *grant.Grant) error { return m.takeOver(holder, operator) })
}

// takeOverAll moves the grants of one operator to another. from may be zero. Logins stay, because an operator who took
// over another's login could then revoke it alone.
func (m *Machine) takeOverAll(from, to federation.Key) error {
	if from == (federation.Key{}) {
		return nil
	}

	return m.eachOpenGrant(stateGrantOpen, func(g *grant.Grant) error {
		if g.Operator != from || isSettled(g, grant.Operator) {
			return nil
		}
		g.Operator = to
		g.Orphaned = false
		return m.putGrant(g)
	})
}

// isSettled reports whether a grant is a key or a token that has been given a role, and is not revoked.
func isSettled(g *grant.Grant, role grant.Role) bool {
	return g.Kind != grant.KindInvitation && g.Role == role && g.State == grant.Active
}

// settleGrant activates the grant of a voter, an operator or a region. Enough operators have agreed to it, so it no
// longer ends with an invitation, which one of them could revoke.
func (m *Machine) settleGrant(g *grant.Grant) error {
	if err := m.unlistGrant(g); err != nil {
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
	return m.putGrant(g)
}

// revokeAccess applies access.revoke.
func (m *Machine) revokeAccess(eval *evaluation) error {
	locksOut := false
	for _, ref := range eval.act.access.Revoke {
		g, err := m.namedGrant(ref)
		switch {
		case err != nil:
			return err
		case isSettled(g, grant.Voter):
			return module.Deny(pci.RejectInvariantFailed, grant.ReasonVotes)
		case isSettled(g, grant.Region):
			return module.Deny(pci.RejectInvariantFailed, grant.ReasonByDocument)
		case g.RoleAt(m.clock) == grant.Operator && g.Operator != eval.env.Sender.PublicKey:
			locksOut = true
		}

		if err := m.revokeGrant(g); err != nil {
			return err
		}
	}

	if locksOut {
		return m.checkOperators(eval)
	}
	return nil
}

// settleVoter checks the key of a new voter, and settles its grant if it has one.
func (m *Machine) settleVoter(node federation.Key) error {
	if err := m.checkKeyUnregistered(m.scratch, node); err != nil {
		return err
	}

	g, found, err := m.grants().byKey(node)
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
	return m.settleGrant(g)
}

// adoptGrants brings the grants in line with the document that has just come in force. before is the region as it was.
func (m *Machine) adoptGrants(before *federation.Region) error {
	defer m.scratch.Merge()

	return m.eachOpenGrant(stateGrantOpen, func(g *grant.Grant) error {
		operatorLeft := !m.region.IsOperator(g.Operator)
		_, regionStays := m.doc.Region(g.Label)

		switch {
		case g.State == grant.Pending && m.documentAccepts(g, before):
			return m.settleGrant(g)
		case isSettled(g, grant.Operator) && operatorLeft, isSettled(g, grant.Region) && !regionStays:
			return m.revokeGrant(g)
		case !operatorLeft, g.Orphaned, isSettled(g, grant.Voter), isSettled(g, grant.Region):
			return nil
		default:
			g.Orphaned = true
			return m.putGrant(g)
		}
	})
}

// documentAccepts reports whether the document in force has added the operator or the region that waits. An operator
// must be new: otherwise any document would accept a login that somebody has requested with a stolen operator key.
func (m *Machine) documentAccepts(g *grant.Grant, before *federation.Region) bool {
	if g.Role == grant.Operator {
		key := g.Keys[grant.OperatorKey]
		return m.region.IsOperator(key) && !before.IsOperator(key)
	}

	region, listed := m.doc.Region(g.Label)
	return g.Role == grant.Region && listed && region.LogKey == g.Keys[grant.LogKey]
}

// seedLogins records the logins of the document with which the ledger begins.
func (m *Machine) seedLogins() error {
	defer m.scratch.Merge()

	for _, login := range m.region.Logins {
		if !m.region.IsOperator(login.Operator) {
			continue
		}

		err := m.addGrant(&grant.Grant{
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
func (m *Machine) closeInvitations() error {
	return m.eachOpenGrant(stateGrantOpen, func(g *grant.Grant) error {
		if g.Kind != grant.KindInvitation {
			return nil
		}
		g.State = grant.Closed
		return m.putGrant(g)
	})
}
