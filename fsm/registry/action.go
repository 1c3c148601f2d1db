package registry

import (
	"fmt"
	"strings"

	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
)

// Action is the parsed payload.data of an action that changes the registry. Only the fields for its name are set.
type Action struct {
	name          string
	register      Agent
	revokeAgentID string // agent_id, of agent.revoke
	teams         teamChange
	voter         voterChange
	access        *grant.Request        // nil unless the action is access.*
	cosigned      *federation.Cosigners // may be nil; that of region.voter is read by the machine
}

// Read parses payload.data of agent.register, agent.revoke, agent.teams, region.voter or access.*. It reports errors
// through data.
func (a *Action) Read(name string, data *pci.Object) {
	a.name = name
	switch name {
	case action.AgentRegister:
		a.readRegister(data)
	case action.AgentRevoke:
		a.revokeAgentID = ReadSubject(data)
	case action.AgentTeams:
		a.readTeams(data)
	case action.RegionVoter:
		a.readVoter(data)
	default:
		a.readAccess(data)
	}

	switch name {
	// These actions may need a quorum of operators, so they can carry further operators' signatures.
	case action.AgentRegister, action.AgentTeams, action.AccessInvite, action.AccessGrant, action.AccessRevoke:
		a.cosigned = federation.ReadCosigners(data)
	}
}

// Apply applies the action of a proof, or denies it. The caller has checked that the sender may send such an action.
func (r *Registry) Apply(ex *module.Exec, env *pci.Envelope, from *Sender, act *Action) error {
	by := signers{proof: env, cosigned: act.cosigned}
	switch act.name {
	case action.AgentRegister:
		return r.applyRegister(ex, by, act.register)
	case action.AgentRevoke:
		return r.applyRevoke(ex, act.revokeAgentID)
	case action.AgentTeams:
		return r.setTeams(ex, by, &act.teams)
	case action.RegionVoter:
		return r.changeVoters(ex, by.issuer(ex), &act.voter)
	case action.AccessInvite:
		return r.applyInvite(ex, by, &act.access.Invite)
	case action.AccessGrant:
		return r.grantAccess(ex, by, &act.access.Batch)
	case action.AccessRevoke:
		return r.revokeAccess(ex, by, act.access.Revoke)
	case action.AccessJoin:
		// From here on, the signer is not an operator, and from.Grant is the record of its invitation or key.
		return r.applyJoin(ex, from.Grant, &act.access.Join)
	case action.AccessRegister:
		return r.registerForWorkstation(ex, from.Grant, &act.access.Register)
	case action.AccessRenew:
		return r.renewLease(ex, from.Grant)
	case action.AccessRelease:
		return r.releaseLease(ex, from.Grant)
	default:
		return fmt.Errorf("unknown registry action %q", act.name)
	}
}

// GrantsAdded returns the number of grants that access.grant adds.
func (a *Action) GrantsAdded() int64 { return int64(len(a.access.Batch.Add)) }

// ReadSubject reads payload.data of an action that has only an agent and a reason, and returns the agent's ID.
func ReadSubject(data *pci.Object) string {
	id := readManagedID(data)
	entry.ReadReason(data)
	return id
}

// readRegister parses payload.data of agent.register into a.register.
func (a *Action) readRegister(data *pci.Object) {
	a.register = Agent{
		ID:    readManagedID(data),
		Type:  data.Text("agent_type", 3),
		Owner: data.Text("owner", entry.AgentIDBytesMax),
	}

	key, err := federation.ParseKey(data.Text("public_key", 64))
	if err != nil {
		data.Failf("data.public_key: %v", err)
	}
	if strings.HasPrefix(a.register.ID, outcome.OperatorPrefix) {
		data.Failf("data.agent_id: IDs that start with %s are reserved for operators", outcome.OperatorPrefix)
	}

	a.register.PublicKey = key
	a.register.Teams = effect.ReadTeams(data)
	a.register.Approver = data.Has("approver") && data.Bool("approver")
	a.register.Attended = data.Has("attended") && data.Bool("attended") // runs on a person's machine

	// The types are for personal (PAT) and system (SAT) agents.
	if t := a.register.Type; t != "PAT" && t != "SAT" {
		data.Failf("data.agent_type must be PAT or SAT")
	}
	if err := entry.CheckAgentID(a.register.Owner); err != nil {
		data.Failf("data.owner: %v", err)
	}
}

// readAccess parses payload.data of an access.* action, and validates its owner names and agent IDs.
func (a *Action) readAccess(data *pci.Object) {
	a.access = grant.Read(a.name, data)
	if a.name == action.AccessRevoke {
		entry.ReadReason(data)
	}

	checkID := func(field, id string) {
		if err := entry.CheckAgentID(id); id != "" && err != nil {
			data.Failf("%s: %v", field, err)
		}
	}
	checkID("data.owner", a.access.Invite.Owner)
	checkID("data.agent_id", a.access.Register.AgentID)
	for i := range a.access.Batch.Add {
		checkID("data.add.owner", a.access.Batch.Add[i].Owner)
	}
}

// CheckLedger denies an access.* action that was signed for another ledger, such as another region's, or this one's
// before a recovery. Anyone can replay one, so the denial must create no entry.
func (a *Action) CheckLedger(doc *federation.Document, region string) error {
	if a.access != nil && a.access.Ledger != grant.Ledger(doc, region) {
		return module.Deny(pci.RejectRoleViolation, grant.ReasonLedger)
	}
	return nil
}

// readManagedID is like [entry.ReadAgentID], but rejects the IDs of child federations' agents, which operators cannot
// manage individually.
func readManagedID(data *pci.Object) string {
	id := entry.ReadAgentID(data)
	if entry.IsChildAgent(id) {
		data.Failf("data.agent_id: IDs that start with %s are reserved for child federations; "+
			"use `bizra federation child add` or `bizra federation child remove`", entry.ChildAgentPrefix)
	}
	return id
}
