package approvals

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

// approverRequirements are the values of [effect.Rule.By] that the approver of a call must satisfy, sorted.
type approverRequirements []string

func (r approverRequirements) needsTeam() bool {
	return slices.ContainsFunc(r, func(by string) bool { return by != effect.ByOwner })
}

// checkMayApprove denies a signer who may not approve the calls of agent. required has what the rules demand of the
// approver: the same owner as the agent, or a team. If it is empty, operators and approvers with the agent's owner may
// approve. Otherwise the signer must be an approver who satisfies every requirement.
func checkMayApprove(signer *registry.Sender, agent *registry.Agent, required approverRequirements) error {
	switch {
	// The requests of a revoked instance (one running copy of an agent) remain, because the other instances share them.
	case agent.RevokedMillis != 0 && !agent.IsInstance():
		return module.Deny(pci.RejectInvariantFailed, registry.ReasonAgentRevoked)
	case signer.Operator && len(required) > 0:
		return module.Deny(pci.RejectRoleViolation, reasonApproverDiffers)
	case signer.Operator:
		return nil
	case !signer.Agent.Approver:
		return module.Deny(pci.RejectRoleViolation, ReasonNoApprover)
	case signer.Agent.SharesCallsWith(agent):
		return module.Deny(pci.RejectRoleViolation, reasonApprovesItself)
	case len(required) == 0 && signer.Agent.Owner != agent.Owner:
		return module.Deny(pci.RejectRoleViolation, reasonApprovesOther)
	}

	sameOwner := signer.Agent.Owner == agent.Owner
	for _, requirement := range required {
		satisfied := sameOwner
		if team, isTeam := strings.CutPrefix(requirement, effect.TeamPrefix); isTeam {
			// A rule requires a team so that a second person reviews the call. The agent's own owner does not count.
			satisfied = !sameOwner && slices.Contains(signer.Agent.Teams, team)
		}
		if !satisfied {
			return module.Deny(pci.RejectRoleViolation, reasonApproverDiffers)
		}
	}
	return nil
}

// reader reads approvals for the state machine and for its views, so that both agree on which are valid.
type reader struct {
	state  store.Reader
	region *federation.Region
	rules  []effect.Rule
}

func readerOf(ex *module.Exec) reader {
	return reader{state: ex.Tx, region: ex.Region, rules: ex.Policy.Rules}
}

// isSignerAuthorized reports whether the key that signed an approval could still grant it now, for a call that requires
// approval under the named rules. An approval is void once this is false for its own rules.
func (r reader) isSignerAuthorized(granted *approval, agent *registry.Agent, rules []string) (bool, error) {
	signer, err := r.loadSigner(granted)
	if err != nil {
		return false, err
	}
	return r.isAuthorized(signer, granted, agent, rules)
}

// isAuthorized is [reader.isSignerAuthorized] for a signer that is loaded. If the rules need several approvers, all
// those who signed before the approval was complete must still be authorized too.
func (r reader) isAuthorized(
	signer *registry.Sender, granted *approval, agent *registry.Agent, rules []string,
) (bool, error) {
	seats := r.seatsOf(rules)
	if len(seats) == 1 {
		return r.mayStillGrant(signer, granted, agent, seats[0]), nil
	}

	stored, err := r.loadSignatures(granted.Request)
	if err != nil {
		return false, err
	}
	seated, missing, err := r.fillSeats(seats, agent, append([]approval{*granted}, stored...))
	return len(missing) == 0 && seated[0].Granted == granted.Granted && len(seats) <= effect.ApproversMax, err
}

// loadSigner returns the operator or agent that now has the ID of an approval's signer. Its key may differ from the one
// that signed.
func (r reader) loadSigner(granted *approval) (_ *registry.Sender, err error) {
	signer := &registry.Sender{Operator: granted.Approver == outcome.OperatorID(granted.ApproverKey)}
	if !signer.Operator {
		signer.Agent, _, err = registry.LoadAgent(r.state, granted.Approver)
	}
	return signer, err
}

// mayStillGrant reports whether signer, the result of [reader.loadSigner], still has the key that signed an approval,
// and could grant it again in a seat.
func (r reader) mayStillGrant(
	signer *registry.Sender, granted *approval, agent *registry.Agent, required approverRequirements,
) bool {
	active := signer.Operator && r.region.IsOperator(granted.ApproverKey)
	if !signer.Operator {
		// Revoking the approver voids the approval. The approval has its own expiry, so ignore the clock: at the
		// constant EndedMillis, only an approver whose access was revoked or deleted is inactive.
		active = signer.Agent.PublicKey == granted.ApproverKey && signer.Agent.ActiveAt(registry.EndedMillis)
	}

	// An approval on behalf of a team must be single-use. Check that again, because the rule may have begun to require
	// a team after the approval was granted.
	isReusableTeamApproval := required.needsTeam() && !granted.Once
	return active && !isReusableTeamApproval && checkMayApprove(signer, agent, required) == nil
}

// requirementsOf returns who must approve a call under the named rules: their By values (the agent's owner or a team),
// sorted and distinct. Rules in audit mode are not enforced, and do not count.
func (r reader) requirementsOf(names []string) (required approverRequirements) {
	for i := range r.rules {
		rule := &r.rules[i]
		if rule.By != "" && !rule.Audit && slices.Contains(names, rule.Name) {
			required = append(required, rule.By)
		}
	}
	slices.Sort(required)
	return slices.Compact(required)
}

// loadAll returns all stored approvals of an agent, including those that are spent or expired, or whose signer is no
// longer authorized.
func (r reader) loadAll(agent *registry.Agent) (*accountApprovals, error) {
	stored := &accountApprovals{}
	_, err := kv.Load(r.state, approvalsKey(agent), stored)
	return stored, err
}

// loadAuthorized returns the stored approvals of an agent whose signers could still grant them.
func (r reader) loadAuthorized(agent *registry.Agent) (*accountApprovals, error) {
	stored, err := r.loadAll(agent)
	if err != nil {
		return nil, err
	}

	authorized := &accountApprovals{}
	signers := map[string]*registry.Sender{} // a cache: most approvals share a few signers
	for _, granted := range stored.List {
		if signers[granted.Approver] == nil {
			if signers[granted.Approver], err = r.loadSigner(&granted); err != nil {
				return nil, err
			}
		}
		isAuthorized, err := r.isAuthorized(signers[granted.Approver], &granted, agent, granted.Rules)
		if err != nil {
			return nil, err
		}
		if isAuthorized {
			authorized.List = append(authorized.List, granted)
		}
	}
	return authorized, nil
}
