package registry

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

// An invitation is a private key. An operator records its public key, and an invitee signs access.join with it. So the
// ledger has no secret, and the signature is of no use to another invitee.
//
// Invitations and holders have no quota. Instead, their denials create no entry, an action that would change nothing is
// denied, and each action has its own limit.

// loadSigningGrant returns the grant, in any state, of the key that signed an access.* proof. senders says whether that
// must be an invitation's key, or a holder, a key that has joined. It denies an unknown key, a grant of the wrong kind,
// and a wrong sender ID.
func loadSigningGrant(state store.Reader, env *pci.Envelope, senders action.Senders) (*grant.Grant, error) {
	g, _, err := loadGrant(state, env.Sender.PublicKey)
	switch {
	case err != nil:
		return nil, err
	case senders == action.Invitations && g.Kind != grant.KindInvitation:
		return nil, module.Deny(pci.RejectRoleViolation, grant.ReasonInvitationUnknown)
	case senders == action.Holders && g.Kind != grant.KindKey:
		return nil, module.Deny(pci.RejectRoleViolation, grant.ReasonUnknown)
	case env.Sender.AgentID != grant.SenderID(g.Key):
		return nil, pci.Rejectf(pci.RejectRoleViolation, "sender.agent_id for this key must be %s",
			grant.SenderID(g.Key))
	}
	return g, nil
}

// joinIntervalMillis is the log time in which an invitation's token bucket regains one join.
const joinIntervalMillis = grant.HourMillis / grant.JoinsPerHour

// checkJoin denies a join that the invitation does not allow. It changes nothing, and returns the keys whose grants the
// join deletes: the invitee's own earlier one, and those of other invitees whose leases have lapsed or that must make
// room ([displacedHolders]).
func checkJoin(
	state store.Reader, invitation *grant.Grant, join *grant.Join, at module.Time,
) ([]federation.Key, error) {
	existing, isRejoin, err := loadGrant(state, join.Key)
	if err != nil {
		return nil, err
	}
	if isRejoin {
		if err := checkRejoin(existing, invitation, join, at.ClockMillis); err != nil {
			return nil, err
		}
	}
	if err := checkInvitation(invitation, join, at); err != nil {
		return nil, err
	}

	// Each key must have signed its own admission, or the invitee could enroll someone else's key.
	if !join.VerifyConsents(invitation.Key) {
		return nil, module.Deny(pci.RejectSignature, grant.ReasonConsent)
	}

	replaced, err := displacedHolders(state, invitation, at.ClockMillis)
	if err != nil {
		return nil, err
	}
	if isRejoin && !slices.Contains(replaced, existing.Key) {
		replaced = append(replaced, existing.Key)
	}
	return replaced, nil
}

// displacedHolders returns the holders of a reusable invitation, the keys that joined with it, whose access is deleted
// when another one joins: all whose leases have lapsed, and at [grant.HoldersMax] also the one whose lease expires
// first.
func displacedHolders(state store.Reader, invitation *grant.Grant, nowMillis int64) ([]federation.Key, error) {
	if !invitation.Reusable {
		return nil, nil
	}

	live, lapsed, err := listOpenGrants(state, invitation.Key, nowMillis)
	if err != nil {
		return nil, err
	}

	// A killed container never releases its lease, so rejecting the invitee would let dead holders lock out new ones
	// (docs/design/reasons.md#a-reusable-invitation-has-no-places). The holder that has been silent the longest makes
	// room. If it is still running, it joins again with its key.
	if len(live) >= grant.HoldersMax {
		return append(lapsed, live[0]), nil
	}
	return lapsed, nil
}

// checkRejoin decides whether a key that already has a grant, existing, may join again. It may only if that grant or
// its lease has expired, and it has the same role. A retry of a successful join is denied with [grant.ReasonUnchanged].
func checkRejoin(existing, invitation *grant.Grant, join *grant.Join, nowMillis int64) error {
	state := existing.StateAt(nowMillis)
	timedOut := state == grant.Lapsed || state == grant.Expired

	// A workstation's grant is never replaced, nor are those of the agents and the approver that it added. Their Parent
	// is the workstation, and not Via, the invitation that they came through.
	ofWorkstation := existing.Role == grant.Workstation || existing.Parent != existing.Via
	replaceable := existing.Kind == grant.KindKey && existing.Role == join.Role && !ofWorkstation

	switch {
	case timedOut && replaceable:
		return nil
	case state != grant.Active && state != grant.Pending:
		return denyUnlessActive(existing, nowMillis)
	case existing.Via == invitation.Key && maps.Equal(existing.Keys, join.Keys):
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonUnchanged)
	default:
		return module.Deny(pci.RejectInvariantFailed, reasonKeyTaken)
	}
}

// checkInvitation denies a join if the invitation is not active by the leader's clock, has expired by log time (the
// ledger's monotonic clock), is for another role, or is rate limited.
func checkInvitation(invitation *grant.Grant, join *grant.Join, at module.Time) error {
	if err := denyUnlessActive(invitation, at.ClockMillis); err != nil {
		return err
	}

	switch {
	// Log time never decreases, so setting the clock back cannot revive an invitation.
	case at.LogMillis >= invitation.ExpiresLog:
		return module.Deny(pci.RejectRoleViolation, grant.ReasonInvitationExpired)
	case join.Role != invitation.Role:
		return module.Deny(pci.RejectRoleViolation, grant.ReasonInvitationRole)
	// RefillLog is the log time at which the token bucket is full again. The bucket holds one hour of joins.
	case invitation.RefillLog+joinIntervalMillis > at.LogMillis+grant.HourMillis:
		return module.Deny(pci.RejectRoleViolation, grant.ReasonInvitationBusy)
	}
	return nil
}

// applyJoin applies access.join, by which an invitee redeems an invitation and becomes one of its holders. It deletes
// the grants of the holders that the join replaces, and adds one for the invitee.
func (r *Registry) applyJoin(ex *module.Exec, invitation *grant.Grant, join *grant.Join) error {
	replaced, err := checkJoin(ex.Tx, invitation, join, ex.Now)
	if err != nil {
		return err
	}

	// Take a token from the invitation's rate limit. RefillLog is the log time at which that bucket is full again.
	invitation.RefillLog = max(invitation.RefillLog, ex.Now.LogMillis) + joinIntervalMillis
	invitation.Uses++

	deleteHolder := func(holder *grant.Grant) error { return r.deleteGrant(ex, holder) }
	if err := errors.Join(r.putGrant(ex, invitation), forEachGrant(ex.Tx, replaced, deleteHolder)); err != nil {
		return err
	}

	holder, err := newHolder(ex, invitation, join)
	if err != nil {
		return err
	}
	return r.addHolder(ex, holder)
}

// newHolder returns the grant that an invitation gives to an invitee, its holder, without storing it. The grant is
// pending if its role requires an operator's acceptance. The holder of a reusable invitation gets a lease that it must
// renew.
func newHolder(ex *module.Exec, invitation *grant.Grant, join *grant.Join) (*grant.Grant, error) {
	holder := &grant.Grant{
		Name:          invitation.HolderName(join.Key),
		Kind:          grant.KindKey,
		Role:          invitation.Role,
		State:         grant.Active,
		Key:           join.Key,
		Owner:         invitation.Owner,
		Teams:         invitation.Teams,
		IssuedBy:      invitation.IssuedBy,
		TeamsBy:       invitation.TeamsBy,
		Invitation:    invitation.IssuedName(),
		Via:           invitation.Key,
		Parent:        invitation.Key,
		ExpiresMillis: expiresAfter(ex, invitation.HoldMillis),
		Leased:        invitation.Reusable,
		Label:         join.Label,
		Keys:          join.Keys,
		Addresses:     join.Addresses,
	}
	if holder.Leased {
		holder.ExpiresMillis = expiresAfter(ex, grant.LeaseMillis)
	}
	if holder.Role.NeedsAcceptance() {
		holder.State = grant.Pending
	}

	if holder.Role == grant.Voter {
		var err error
		if holder.Name, err = chooseVoterName(ex, invitation, join.Key); err != nil {
			return nil, err
		}
	}

	// A region is listed under its own name, the join's label, if that is free.
	if holder.Role == grant.Region && grant.CheckName(join.Label) == nil {
		other, taken, err := loadGrantByName(ex.Tx, join.Label)
		if err != nil {
			return nil, err
		}
		if !taken || other.State == grant.Revoked {
			holder.Name = join.Label
		}
	}
	return holder, nil
}

// addHolder stores the grant of an invitee that has joined, and registers its agent and its approver if it has them.
func (r *Registry) addHolder(ex *module.Exec, holder *grant.Grant) error {
	// A key that already belongs to an agent can only be rejoining.
	id, err := ex.Tx.Get(stateAgentByKey.Key(string(holder.Key[:])))
	if err == nil {
		return r.rejoinAgent(ex, holder, string(id))
	}
	if !errors.Is(err, store.ErrNotFound) {
		return err
	}

	if err := r.CheckKeyUnused(ex, holder.Key); err != nil {
		return err
	}
	if err := r.addGrant(ex, holder); err != nil {
		return err
	}
	if !holder.Role.HasAgents() {
		// An operator or a region waits for a federation document to list its key.
		return indexPendingGrant(ex, holder)
	}
	if err := r.admitAgent(ex, holder, newAgentForGrant(holder, holder.Name, holder.Key)); err != nil {
		return err
	}

	if key, ok := holder.Keys[grant.ApproverKey]; ok {
		return r.addApprover(ex, holder, key)
	}
	return nil
}

// rejoinAgent gives holder, a new grant, to an agent that joins again after its lease has lapsed. The agent keeps its
// ID, so it can finish its sessions. It denies one that is revoked, did not join by invitation, or would change its
// owner, role or name.
func (r *Registry) rejoinAgent(ex *module.Exec, holder *grant.Grant, id string) error {
	agent, err := NewView(ex.Tx).Agent(id)
	switch {
	case err != nil:
		return err
	case agent.RevokedMillis != 0 || agent.PublicKey != holder.Key:
		return module.Deny(pci.RejectRoleViolation, grant.ReasonRevoked)
	case holder.Role != grant.Agent || !agent.isInvitationHolder() || agent.Owner != holder.Owner:
		return module.Deny(pci.RejectInvariantFailed, reasonKeyTaken)
	// Under another name, the agent would escape its limits, its rules and the revocation of its invitation.
	case agent.Name != holder.Invitation:
		return module.Deny(pci.RejectInvariantFailed, reasonKeyTaken)
	}

	// The invitation may have been rotated. Via is its key.
	agent.Admitted.Invitation = holder.Via
	agent.Teams = holder.Teams
	agent.bindToGrant(holder)
	if err := r.putAgent(ex, agent); err != nil {
		return err
	}

	holder.Name = id
	holder.Agents = []string{id}
	return r.addGrant(ex, holder)
}

// newAgentForGrant returns the record for an agent that the grant g admits, with g's owner, teams and expiry. It does
// not store it.
func newAgentForGrant(g *grant.Grant, id string, key federation.Key) Agent {
	admitted := &Admitted{Holder: g.Key, Invitation: g.Via, ExpiresMillis: g.ExpiresMillis}
	agent := Agent{ID: id, PublicKey: key, Type: pci.AgentPAT, Owner: g.Owner, Admitted: admitted, Teams: g.Teams}
	if g.Role == grant.Agent {
		agent.Name = g.Invitation // the agents of one invitation are instances with a shared name
	}
	agent.Attended = g.Role == grant.Workstation // a person there can confirm its calls
	return agent
}

// admitAgent claims the agent's ID, and registers it bound to g, the grant with which it is revoked. The caller must
// have checked its key.
func (r *Registry) admitAgent(ex *module.Exec, g *grant.Grant, agent Agent) error {
	if err := r.claimID(ex, &agent); err != nil {
		return err
	}
	return r.addAgent(ex, g, agent)
}

// addApprover stores a pending grant for the key with which the person at a workstation approves calls. An operator
// must accept it, because the workstation's agents can read the workstation's key, and could otherwise register their
// own approver.
func (r *Registry) addApprover(ex *module.Exec, workstation *grant.Grant, key federation.Key) error {
	existing, found, err := loadGrant(ex.Tx, key)
	if err != nil {
		return err
	}
	if found && existing.Parent == workstation.Key && existing.State != grant.Revoked {
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonUnchanged)
	}
	if err := r.CheckKeyUnused(ex, key); err != nil {
		return err
	}

	return r.addGrant(ex, &grant.Grant{
		Name:          grant.ApproverName(workstation.Name),
		Kind:          grant.KindKey,
		Role:          grant.Approver,
		State:         grant.Pending,
		Key:           key,
		Owner:         workstation.Owner,
		IssuedBy:      workstation.IssuedBy,
		Invitation:    workstation.Invitation,
		Via:           workstation.Via,
		Parent:        workstation.Key,
		ExpiresMillis: workstation.ExpiresMillis,
	})
}

// registerForWorkstation applies access.register, by which a workstation, a person's machine that has joined the
// region, adds an approver key, or an agent whose ID starts with the workstation's name.
func (r *Registry) registerForWorkstation(
	ex *module.Exec, workstation *grant.Grant, request *grant.Registration,
) error {
	if err := denyUnlessActive(workstation, ex.Now.ClockMillis); err != nil {
		return err
	}

	underPrefix := request.Approver || strings.HasPrefix(request.AgentID, grant.AgentPrefix(workstation.Name))
	switch {
	case workstation.Role != grant.Workstation || !underPrefix:
		return module.Deny(pci.RejectRoleViolation, grant.ReasonPrefix)
	// The new key must have signed too, or the workstation could enroll someone else's key.
	case !request.VerifyConsent(workstation.Key):
		return module.Deny(pci.RejectSignature, grant.ReasonConsent)
	case request.Approver:
		return r.addApprover(ex, workstation, request.Key)
	}

	existing, found, err := r.Agent(ex, request.AgentID)
	switch {
	case err != nil:
		return err
	case existing.RevokedMillis != 0 && slices.Contains(workstation.Agents, existing.ID):
		// A workstation must not undo an operator's revocation with a new key.
		return module.Deny(pci.RejectRoleViolation, grant.ReasonRevoked)
	case found && existing.RevokedMillis == 0 && existing.PublicKey == request.Key:
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonUnchanged)
	case len(workstation.Agents) >= grant.AgentsMax:
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonAgentsFull)
	}

	if err := r.CheckKeyUnused(ex, request.Key); err != nil {
		return err
	}
	return r.addWorkstationAgent(ex, workstation, newAgentForGrant(workstation, request.AgentID, request.Key))
}

// addWorkstationAgent registers an additional agent of a workstation, a person's machine that has joined the region.
// The agent's own grant inherits the workstation's issuers, invitation and expiry, and is revoked with it.
func (r *Registry) addWorkstationAgent(ex *module.Exec, workstation *grant.Grant, agent Agent) error {
	own := newAgentGrant(&agent, workstation.IssuedBy)
	own.TeamsBy = workstation.TeamsBy
	own.Invitation = workstation.Invitation
	own.Via = workstation.Via
	own.Parent = workstation.Key
	own.ExpiresMillis = workstation.ExpiresMillis
	if err := r.registerAgent(ex, own, agent); err != nil {
		return err
	}

	workstation.Agents = append(workstation.Agents, agent.ID)
	return r.putGrant(ex, workstation)
}

// renewLease applies access.renew, which extends the lease of a holder, a key that joined with a reusable invitation.
// If the lease has lapsed, the holder must join again instead, which requires an invitation that is still valid.
func (r *Registry) renewLease(ex *module.Exec, holder *grant.Grant) error {
	if err := denyUnlessActive(holder, ex.Now.ClockMillis); err != nil {
		return err
	}

	// Holders have no quota, so deny a renewal that comes too soon. That creates no ledger entry.
	expires := expiresAfter(ex, grant.LeaseMillis)
	if !holder.Leased || expires-holder.ExpiresMillis < grant.RenewAfterMillis {
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonUnchanged)
	}

	holder.ExpiresMillis = expires
	return r.putGrant(ex, holder)
}

// releaseLease applies access.release, by which a holder, a key that joined with a reusable invitation, ends its lease
// now.
func (r *Registry) releaseLease(ex *module.Exec, holder *grant.Grant) error {
	if !holder.Leased || holder.StateAt(ex.Now.ClockMillis) != grant.Active {
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonUnchanged)
	}

	// An expiry of 0 would mean never.
	holder.ExpiresMillis = max(ex.Now.ClockMillis, EndedMillis)
	return r.putGrant(ex, holder)
}
