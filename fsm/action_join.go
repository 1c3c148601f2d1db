package fsm

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

// An invitation is a private key. An operator records its public key, and a newcomer signs access.join with it. So the
// ledger has no secret, and the signature is of no use to another newcomer.
//
// Invitations and holders have no quota. Instead their denials make no entry, nor does an action that would change
// nothing, and each of their actions has a limit of its own.

// signer returns the invitation or the holder that has signed a proof, in any state.
func (r grantReader) signer(env *pci.Envelope, senders action.Senders) (*grant.Grant, error) {
	g, _, err := r.byKey(env.Sender.PublicKey)
	switch {
	case err != nil:
		return nil, err
	case senders == action.Invitations && g.Kind != grant.KindInvitation:
		return nil, module.Deny(pci.RejectRoleViolation, grant.ReasonInvitationUnknown)
	case senders == action.Holders && g.Kind != grant.KindKey:
		return nil, module.Deny(pci.RejectRoleViolation, grant.ReasonUnknown)
	case env.Sender.AgentID != grant.SenderID(g.Key):
		return nil, pci.Rejectf(pci.RejectRoleViolation, "sender.agent_id of this key must be %s",
			grant.SenderID(g.Key))
	}
	return g, nil
}

// checkJoin denies a join that the invitation does not allow. It returns the holders that the join replaces: those of
// a reusable invitation whose leases have lapsed, and the newcomer's own earlier grant.
func (r grantReader) checkJoin(invitation *grant.Grant, join *grant.Join, at module.Time) ([]federation.Key, error) {
	was, returns, err := r.byKey(join.Key)
	if err != nil {
		return nil, err
	}
	if returns {
		if err := checkReturn(was, invitation, join, at.Clock); err != nil {
			return nil, err
		}
	}
	if err := checkInvitation(invitation, join, at); err != nil {
		return nil, err
	}

	var live, replaced []federation.Key
	if invitation.Reusable {
		if live, replaced, err = r.open(openUnder(invitation.Key), at.Clock); err != nil {
			return nil, err
		}
	}

	switch {
	case int64(len(live)) >= invitation.Max:
		return nil, module.Deny(pci.RejectRoleViolation, grant.ReasonInvitationFull)
	case !join.Consents(invitation.Key):
		return nil, module.Deny(pci.RejectSignature, grant.ReasonConsent)
	case returns && !slices.Contains(replaced, was.Key):
		replaced = append(replaced, was.Key)
	}
	return replaced, nil
}

// checkReturn denies a key that has a grant, unless only its time has run out.
func checkReturn(was, invitation *grant.Grant, join *grant.Join, nowMillis int64) error {
	state := was.StateAt(nowMillis)
	ranOut := state == grant.Lapsed || state == grant.Expired

	// A laptop's grant is never replaced, because its later agents and its approver depend on it.
	replaceable := was.Kind == grant.KindKey && was.Role == join.Role && was.Role != grant.Workstation

	switch {
	case ranOut && replaceable:
		return nil
	case state != grant.Active && state != grant.Pending:
		return refuseUnlessActive(was, nowMillis)
	case was.Via == invitation.Key && maps.Equal(was.Keys, join.Keys):
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonUnchanged)
	default:
		return module.Deny(pci.RejectInvariantFailed, reasonKeyTaken)
	}
}

func checkInvitation(invitation *grant.Grant, join *grant.Join, at module.Time) error {
	if err := refuseUnlessActive(invitation, at.Clock); err != nil {
		return err
	}

	switch {
	case at.Log >= invitation.ExpiresLog:
		return module.Deny(pci.RejectRoleViolation, grant.ReasonInvitationExpired)
	case join.Role != invitation.Role:
		return module.Deny(pci.RejectRoleViolation, grant.ReasonInvitationRole)
	case invitation.Hour == at.Log/grant.HourMillis && invitation.HourJoins >= invitation.JoinsPerHour():
		return module.Deny(pci.RejectRoleViolation, grant.ReasonInvitationBusy)
	}
	return nil
}

// join applies access.join.
func (m *Machine) join(eval *evaluation) error {
	invitation := eval.sender.grant
	join := &eval.act.access.Join
	replaced, err := m.grants().checkJoin(invitation, join, eval.at)
	if err != nil {
		return err
	}

	if hour := eval.at.Log / grant.HourMillis; hour != invitation.Hour {
		invitation.Hour = hour
		invitation.HourJoins = 0
	}
	invitation.HourJoins++
	invitation.Uses++
	if err := errors.Join(m.putGrant(invitation), m.grants().each(replaced, m.forgetGrant)); err != nil {
		return err
	}

	holder, err := m.newHolder(invitation, join)
	if err != nil {
		return err
	}
	return m.addHolder(holder)
}

// newHolder returns the grant that an invitation gives to a newcomer.
func (m *Machine) newHolder(invitation *grant.Grant, join *grant.Join) (*grant.Grant, error) {
	holder := &grant.Grant{
		Name:          invitation.HolderName(join.Key),
		Kind:          grant.KindKey,
		Role:          invitation.Role,
		State:         grant.Active,
		Key:           join.Key,
		Owner:         invitation.Owner,
		Teams:         invitation.Teams,
		Operator:      invitation.Operator,
		Invitation:    invitation.Name,
		Via:           invitation.Key,
		Parent:        invitation.Key,
		ExpiresMillis: m.expiresAfter(invitation.HoldMillis),
		Leased:        invitation.Reusable,
		Label:         join.Label,
		Keys:          join.Keys,
		Addresses:     join.Addresses,
	}
	if holder.Leased {
		holder.ExpiresMillis = m.expiresAfter(grant.LeaseMillis)
	}
	if holder.Role.NeedsAcceptance() {
		holder.State = grant.Pending
	}

	// A region is listed under its own name, if that is free.
	if holder.Role == grant.Region && grant.CheckName(join.Label) == nil {
		other, taken, err := m.grants().byName(join.Label)
		if err != nil {
			return nil, err
		}
		if !taken || other.State == grant.Revoked {
			holder.Name = join.Label
		}
	}
	return holder, nil
}

// addHolder stores the grant of a newcomer, with its agent and its approver.
func (m *Machine) addHolder(holder *grant.Grant) error {
	id, err := m.scratch.Get(stateKey.Key(string(holder.Key[:])))
	if err == nil {
		return m.readmitAgent(holder, string(id))
	}
	if !errors.Is(err, ErrNotFound) {
		return err
	}

	if err := m.checkKeyUnused(m.scratch, holder.Key); err != nil {
		return err
	}
	if err := m.addGrant(holder); err != nil || !holder.Role.HasAgents() {
		return err
	}
	if err := m.admitAgent(holder, agentOfGrant(holder, holder.Name, holder.Key)); err != nil {
		return err
	}

	if key, ok := holder.Keys[grant.ApproverKey]; ok {
		return m.addApprover(holder, key)
	}
	return nil
}

// readmitAgent gives a new grant to an agent whose lease has lapsed. It keeps its id, so it can finish its sessions.
func (m *Machine) readmitAgent(holder *grant.Grant, id string) error {
	agent, err := kv.Get[Agent](m.scratch, stateAgent.Key(id), "agent of a key")
	switch {
	case err != nil:
		return err
	case agent.RevokedMillis != 0 || agent.PublicKey != holder.Key:
		return module.Deny(pci.RejectRoleViolation, grant.ReasonRevoked)
	case holder.Role != grant.Agent || !agent.holdsGrant() || agent.Owner != holder.Owner:
		return module.Deny(pci.RejectInvariantFailed, reasonKeyTaken)
	}

	agent.Admitted.Invitation = holder.Via
	agent.Name = holder.Invitation
	agent.Teams = holder.Teams
	if err := m.putAgent(*agent, agent.RegisteredMillis); err != nil {
		return err
	}

	holder.Name = id
	holder.Agents = []string{id}
	return m.addGrant(holder)
}

// holdsGrant reports whether the agent's own key was admitted, unlike that of a laptop's later agent. The agent of a
// login does not count, because one operator alone could then revoke another's login.
func (a *Agent) holdsGrant() bool {
	return a.Admitted != nil && a.Admitted.Holder == a.PublicKey && a.Admitted.Invitation != a.PublicKey
}

func agentOfGrant(g *grant.Grant, id string, key federation.Key) Agent {
	admitted := &Admitted{Holder: g.Key, Invitation: g.Via}
	agent := Agent{ID: id, PublicKey: key, Type: pci.AgentPAT, Owner: g.Owner, Admitted: admitted, Teams: g.Teams}
	if g.Role == grant.Agent {
		agent.Name = g.Invitation
	}
	agent.Attended = g.Role == grant.Workstation
	return agent
}

// admitAgent registers an agent that ends with a grant. The caller has checked its key.
func (m *Machine) admitAgent(g *grant.Grant, agent Agent) error {
	var was Agent
	found, err := kv.Load(m.scratch, stateAgent.Key(agent.ID), &was)
	switch {
	case err != nil:
		return err
	case found && was.RevokedMillis == 0:
		return module.Deny(pci.RejectInvariantFailed, reasonAgentExists)
	case found && was.Owner != agent.Owner:
		return module.Deny(pci.RejectInvariantFailed, reasonOwnerDiffers)
	}

	g.Agents = append(g.Agents, agent.ID)
	return errors.Join(m.putAgent(agent, m.head.at(m.clock).Log), m.putGrant(g))
}

// addApprover records the approver key of a laptop. It waits for an operator, because the laptop's agents can read the
// laptop's key, and could bring an approver of their own.
func (m *Machine) addApprover(laptop *grant.Grant, key federation.Key) error {
	was, found, err := m.grants().byKey(key)
	if err != nil {
		return err
	}
	if found && was.Parent == laptop.Key && was.State != grant.Revoked {
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonUnchanged)
	}
	if err := m.checkKeyUnused(m.scratch, key); err != nil {
		return err
	}

	return m.addGrant(&grant.Grant{
		Name:          grant.ApproverName(laptop.Name),
		Kind:          grant.KindKey,
		Role:          grant.Approver,
		State:         grant.Pending,
		Key:           key,
		Owner:         laptop.Owner,
		Operator:      laptop.Operator,
		Invitation:    laptop.Invitation,
		Via:           laptop.Via,
		Parent:        laptop.Key,
		ExpiresMillis: laptop.ExpiresMillis,
	})
}

// registerForLaptop applies access.register.
func (m *Machine) registerForLaptop(eval *evaluation) error {
	laptop := eval.sender.grant
	wanted := &eval.act.access.Register
	if err := refuseUnlessActive(laptop, m.clock); err != nil {
		return err
	}

	underPrefix := wanted.Approver || strings.HasPrefix(wanted.AgentID, grant.AgentPrefix(laptop.Name))
	switch {
	case laptop.Role != grant.Workstation || !underPrefix:
		return module.Deny(pci.RejectRoleViolation, grant.ReasonPrefix)
	case !wanted.Consents(laptop.Key):
		return module.Deny(pci.RejectSignature, grant.ReasonConsent)
	case wanted.Approver:
		return m.addApprover(laptop, wanted.Key)
	}

	was, found, err := m.agent(wanted.AgentID)
	switch {
	case err != nil:
		return err
	case was.RevokedMillis != 0 && slices.Contains(laptop.Agents, was.ID):
		// A laptop must not undo an operator's revocation with a new key.
		return module.Deny(pci.RejectRoleViolation, grant.ReasonRevoked)
	case found && was.RevokedMillis == 0 && was.PublicKey == wanted.Key:
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonUnchanged)
	case len(laptop.Agents) >= grant.AgentsMax:
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonAgentsFull)
	}

	if err := m.checkKeyUnused(m.scratch, wanted.Key); err != nil {
		return err
	}
	return m.admitAgent(laptop, agentOfGrant(laptop, wanted.AgentID, wanted.Key))
}

// renewLease applies access.renew. A lapsed lease is not renewed, because another holder may have its place.
func (m *Machine) renewLease(eval *evaluation) error {
	holder := eval.sender.grant
	if err := refuseUnlessActive(holder, m.clock); err != nil {
		return err
	}

	expires := m.expiresAfter(grant.LeaseMillis)
	if !holder.Leased || expires-holder.ExpiresMillis < grant.RenewAfterMillis {
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonUnchanged)
	}

	holder.ExpiresMillis = expires
	return m.putGrant(holder)
}

// releaseLease applies access.release.
func (m *Machine) releaseLease(eval *evaluation) error {
	holder := eval.sender.grant
	if !holder.Leased || holder.StateAt(m.clock) != grant.Active {
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonUnchanged)
	}

	holder.ExpiresMillis = max(m.clock, endedMillis)
	return m.putGrant(holder)
}
