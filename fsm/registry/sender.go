package registry

import (
	"errors"
	"strings"

	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
)

// Sender is the signer of a proof: an operator, the holder of a grant, or else an agent.
type Sender struct {
	Operator bool
	Grant    *grant.Grant // set if an invitation or a holder has signed an access.* action

	Agent           Agent
	SelfRegistering bool // Agent is not registered yet, and registration is open
}

// IsAgent reports whether the sender is neither an operator nor the holder of a grant.
func (s *Sender) IsAgent() bool { return !s.Operator && s.Grant == nil }

// CheckID denies an operator whose sender ID is not derived from its key, and anyone else who uses an operator's ID.
func (s *Sender) CheckID(env *pci.Envelope) error {
	id := env.Sender.AgentID
	if s.Operator && id != outcome.OperatorID(env.Sender.PublicKey) {
		return pci.Rejectf(pci.RejectRoleViolation,
			"this is an operator key, so sender.agent_id must be %s (--agent-id)",
			outcome.OperatorID(env.Sender.PublicKey))
	}
	if !s.Operator && strings.HasPrefix(id, outcome.OperatorPrefix) {
		return pci.Rejectf(pci.RejectRoleViolation,
			"IDs that start with %s are reserved for operators: choose a different sender.agent_id",
			outcome.OperatorPrefix)
	}
	return nil
}

// CheckApproverAction denies a proof signed by an approver, unless it is a decision about another agent's call: an
// approval, a rejection, or a report of a prompt injection. Nodes require a login or a token only for such decisions.
// The denial must create no entry, or the approver key alone could write to the ledger.
func CheckApproverAction(env *pci.Envelope) error {
	switch env.Payload.Action {
	case action.ApprovalGrant, action.PatternReport:
		return nil
	case action.ApprovalEnd:
		if env.Payload.Data.At("agent_id").String() != env.Sender.AgentID {
			return nil
		}
	}

	return pci.Rejectf(pci.RejectRoleViolation,
		"the key of approver %.80q can only sign approval decisions: sign this with an agent key",
		env.Sender.AgentID)
}

// FindAgent returns the agent that signed a proof, or denies one that is unknown or has lost its rights. If
// registration is open, it returns an unknown agent as [Sender.SelfRegistering].
func (r *Registry) FindAgent(ex *module.Exec, env *pci.Envelope) (Sender, error) {
	key := env.Sender.PublicKey
	agent, found, err := r.Agent(ex, env.Sender.AgentID)
	if err != nil {
		return Sender{}, err
	}
	if !found {
		return r.resolveUnknownAgent(ex, env)
	}

	switch {
	case agent.PublicKey != key:
		return Sender{}, pci.Rejectf(pci.RejectRoleViolation,
			"agent %.80q is registered in region %q with a different public key", env.Sender.AgentID, ex.Region.Name)
	case agent.RevokedMillis != 0:
		return Sender{}, pci.Rejectf(pci.RejectRoleViolation, "agent %.80q has been revoked in region %q",
			env.Sender.AgentID, ex.Region.Name)
	case !agent.ActiveAt(ex.Now.ClockMillis):
		return Sender{}, denyEndedGrant(ex, agent.Admitted.Holder)
	}

	return Sender{Agent: agent}, nil
}

// resolveUnknownAgent handles a sender whose ID is not registered. If the constitution lets agents register themselves
// (open registration), it returns the sender as [Sender.SelfRegistering], provided that its key and ID are free.
// Otherwise it denies the proof. It changes nothing.
func (r *Registry) resolveUnknownAgent(ex *module.Exec, env *pci.Envelope) (Sender, error) {
	id := env.Sender.AgentID
	key := env.Sender.PublicKey
	registeredAs, err := ex.ParentTx.Get(stateAgentByKey.Key(string(key[:])))
	if err == nil {
		return Sender{}, pci.Rejectf(pci.RejectRoleViolation,
			"agent %.80q is not registered in region %q, but its public key is registered to agent %.80q: "+
				"sign with that ID (--agent-id)", id, ex.Region.Name, registeredAs)
	}
	if !errors.Is(err, store.ErrNotFound) {
		return Sender{}, err
	}

	if !ex.Doc.Constitution.Limits.OpenRegistration {
		return Sender{}, pci.Rejectf(pci.RejectRoleViolation,
			"agent %.80q is not registered in region %q; an operator can register it with `bizra access register`",
			id, ex.Region.Name)
	}

	err = r.CheckKeyUnused(ex, key)
	if _, taken := errors.AsType[*pci.Reject](err); taken {
		return Sender{}, pci.Rejectf(pci.RejectRoleViolation,
			"the public key belongs to an operator, node or region: create a key for the agent with `bizra keygen`")
	}
	if err != nil {
		return Sender{}, err
	}
	if err := checkNameFree(ex, id); err != nil {
		return Sender{}, err
	}

	agent := Agent{ID: id, PublicKey: key, Type: env.Sender.AgentType, Owner: id, SelfRegistered: true}

	// A rule can exempt agents by ID. Registering such an ID relaxes the rule, which requires a quorum of operators.
	if ex.Region.OperatorsNeeded > 1 && isExemptFromRule(ex, agent.Who()) {
		return Sender{}, pci.Rejectf(pci.RejectRoleViolation,
			"%.80q is exempt from a rule, so operators must register it: choose a different sender.agent_id", id)
	}
	return Sender{Agent: agent, SelfRegistering: true}, nil
}

// denyEndedGrant returns the denial for an agent whose access has ended, with the reason from the grant under the key
// holder, which admitted it.
func denyEndedGrant(ex *module.Exec, holder [32]byte) error {
	g, found, err := loadGrant(ex.Tx, holder)
	if err != nil {
		return err
	}

	// A grant is deleted only if its lease has lapsed, or was ended to make room for another.
	if !found {
		return module.Deny(pci.RejectRoleViolation, grant.ReasonLapsed)
	}
	return module.Deny(pci.RejectRoleViolation, g.DenialReason(ex.Now.ClockMillis))
}

// checkNameFree denies an agent that would register itself under the name of an invitation. Rules would mistake it for
// one of that invitation's agents.
func checkNameFree(ex *module.Exec, id string) error {
	invited, found, err := loadGrantByName(ex.Tx, id)
	if err == nil && found && invited.Role.HasAgents() {
		return pci.Rejectf(pci.RejectRoleViolation,
			"%q is the name of an invitation: join with its invitation code, or choose a different sender.agent_id", id)
	}
	return err
}

// FindGrant returns the signer of an access.* proof, in any state: an invitation or a holder, a key that joined with
// one, as senders requires. It denies an unknown key.
func FindGrant(ex *module.Exec, env *pci.Envelope, senders action.Senders) (Sender, error) {
	signer, err := loadSigningGrant(ex.Tx, env, senders)
	return Sender{Grant: signer}, err
}

// CheckOperators denies a proof that too few of the region's operators have signed. cosigned may be nil.
func CheckOperators(ex *module.Exec, env *pci.Envelope, cosigned *federation.Cosigners) error {
	if cosigned != nil && cosigned.Expired(ex.Now.ClockMillis) {
		return module.Deny(pci.RejectRoleViolation, reasonCosignersLate)
	}
	if ex.Doc.CheckOperators(ex.Region.Name, env, nil) != nil {
		return module.Deny(pci.RejectRoleViolation, reasonOperatorsFew)
	}
	return nil
}
