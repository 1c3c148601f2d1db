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

// demands are the values of [effect.Rule.By] that the approver of a call must satisfy, sorted.
type demands []string

func (d demands) needTeam() bool {
	return slices.ContainsFunc(d, func(by string) bool { return by != effect.ByOwner })
}

// checkApproverOf denies a sender that may not approve a call of an agent. Without demands, operators may, and
// approvers of the same owner.
func checkApproverOf(signer *registry.Sender, agent *registry.Agent, by demands) error {
	switch {
	case agent.RevokedMillis != 0 && !agent.IsInstance():
		return module.Deny(pci.RejectInvariantFailed, registry.ReasonAgentRevoked)
	case signer.Operator && len(by) > 0:
		return module.Deny(pci.RejectRoleViolation, reasonApproverDiffers)
	case signer.Operator:
		return nil
	case !signer.Agent.Approver:
		return module.Deny(pci.RejectRoleViolation, ReasonNoApprover)
	case signer.Agent.SharesCallsWith(agent):
		return module.Deny(pci.RejectRoleViolation, reasonApprovesItself)
	case len(by) == 0 && signer.Agent.Owner != agent.Owner:
		return module.Deny(pci.RejectRoleViolation, reasonApprovesOther)
	}

	sameOwner := signer.Agent.Owner == agent.Owner
	for _, demand := range by {
		satisfied := sameOwner
		if team, isTeam := strings.CutPrefix(demand, effect.TeamPrefix); isTeam {
			// A team is asked so that a second person looks at the call.
			satisfied = !sameOwner && slices.Contains(signer.Agent.Teams, team)
		}
		if !satisfied {
			return module.Deny(pci.RejectRoleViolation, reasonApproverDiffers)
		}
	}
	return nil
}

// reader reads approvals for the state machine and for its views, so that both count the same ones.
type reader struct {
	state  store.Reader
	region *federation.Region
	rules  []effect.Rule
}

func readerOf(ex *module.Exec) reader {
	return reader{state: ex.Tx, region: ex.Region, rules: ex.Policy.Rules}
}

// authorized reports whether the key that signed an approval could grant it now, if the rules with these names ask.
// An approval is void if that fails for its own rules.
func (r reader) authorized(p *approval, agent *registry.Agent, rules []string) (bool, error) {
	signer, err := r.signerOf(p)
	return err == nil && r.mayStillGrant(signer, p, agent, rules), err
}

// signerOf returns who has the id of an approval's signer now.
func (r reader) signerOf(p *approval) (_ *registry.Sender, err error) {
	signer := &registry.Sender{Operator: p.Approver == outcome.OperatorID(p.ApproverKey)}
	if !signer.Operator {
		signer.Agent, _, err = registry.LoadAgent(r.state, p.Approver)
	}
	return signer, err
}

// mayStillGrant is [reader.authorized] with the result of [reader.signerOf].
func (r reader) mayStillGrant(signer *registry.Sender, p *approval, agent *registry.Agent, rules []string) bool {
	active := signer.Operator && r.region.IsOperator(p.ApproverKey)
	if !signer.Operator {
		// An approval ends with a revoked approver. It has an end of its own, so no clock matters here.
		active = signer.Agent.PublicKey == p.ApproverKey && signer.Agent.ActiveAt(registry.EndedMillis)
	}

	by := r.demandsOf(rules)
	lastsTooLong := by.needTeam() && !p.Once
	return active && !lastsTooLong && checkApproverOf(signer, agent, by) == nil
}

// demandsOf returns what the active rules with these names demand of an approver.
func (r reader) demandsOf(names []string) (by demands) {
	for i := range r.rules {
		rule := &r.rules[i]
		if rule.By != "" && !rule.Trial && slices.Contains(names, rule.Name) {
			by = append(by, rule.By)
		}
	}
	slices.Sort(by)
	return slices.Compact(by)
}

// all returns the approvals that the state has for an agent.
func (r reader) all(agent *registry.Agent) (*approvals, error) {
	stored := &approvals{}
	_, err := kv.Load(r.state, approvalsKey(agent), stored)
	return stored, err
}

// withoutVoid returns the approvals of an agent whose signers could still grant them.
func (r reader) withoutVoid(agent *registry.Agent) (*approvals, error) {
	stored, err := r.all(agent)
	if err != nil {
		return nil, err
	}

	kept := &approvals{}
	signers := map[string]*registry.Sender{} // most approvals have the same few, and each costs reads
	for _, p := range stored.List {
		if signers[p.Approver] == nil {
			if signers[p.Approver], err = r.signerOf(&p); err != nil {
				return nil, err
			}
		}
		if r.mayStillGrant(signers[p.Approver], &p, agent, p.Rules) {
			kept.List = append(kept.List, p)
		}
	}
	return kept, nil
}
