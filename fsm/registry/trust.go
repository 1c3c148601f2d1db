package registry

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

// A rule can exempt an agent or team with unless_who, or require its approval with by. Granting such a name relaxes the
// rule, so it requires as many operators as changing the rule would. So does removing an agent from a team that a rule
// restricts with who. See "Trusted names" in docs/spec/protocol.md.

// signers are the operators who have signed a proof.
type signers struct {
	proof    *pci.Envelope
	cosigned *federation.Cosigners // nil if the sender has signed alone
}

func (s signers) sender() federation.Key { return s.proof.Sender.PublicKey }

// issuer returns the issuer of the rights that the proof gives.
func (s signers) issuer(ex *module.Exec) grant.Issuer {
	return grant.Issuer{Operator: s.sender(), Entry: ex.EntryIndex}
}

// checkQuorum denies a proof that too few operators have signed.
func (s signers) checkQuorum(ex *module.Exec) error { return CheckOperators(ex, s.proof, s.cosigned) }

// checkQuorumIfRelaxing requires a quorum of operators if relaxesRule is true, which means that the action weakens a
// rule of the constitution, for example by exempting an agent. Otherwise the sender alone is enough.
func (s signers) checkQuorumIfRelaxing(ex *module.Exec, relaxesRule bool) error {
	if !relaxesRule {
		return nil
	}

	// A client first tries without cosigners, and learns from this reason that it must collect their signatures. That
	// is routine, and so creates no ledger entry.
	err := s.checkQuorum(ex)
	if err != nil && s.cosigned == nil {
		return module.DenyUnrecorded(pci.RejectRoleViolation, grant.ReasonTrusted)
	}
	return err
}

// anyRule reports whether any enforced rule satisfies a condition. Rules in audit mode are not enforced.
func anyRule(ex *module.Exec, satisfies func(*effect.Rule) bool) bool {
	rules := ex.Policy.Rules
	for i := range rules {
		if !rules[i].Audit && satisfies(&rules[i]) {
			return true
		}
	}
	return false
}

// isExemptFromRule reports whether the exemption list, unless_who, of an enforced rule matches an agent.
func isExemptFromRule(ex *module.Exec, who effect.Who) bool {
	return anyRule(ex, func(rule *effect.Rule) bool { return slices.ContainsFunc(rule.Match.UnlessWho, who.Is) })
}

// isPrefixExemptFromRule reports whether the exemption list, unless_who, of an enforced rule could match an agent ID
// that begins with prefix. That matters where an invitee chooses the rest of its ID.
func isPrefixExemptFromRule(ex *module.Exec, prefix string) bool {
	couldMatch := func(name string) bool {
		pattern, isAgent := strings.CutPrefix(name, effect.AgentPrefix)
		return isAgent && (strings.HasPrefix(pattern, prefix) || effect.NameMatches(pattern, prefix))
	}
	return anyRule(ex, func(rule *effect.Rule) bool { return slices.ContainsFunc(rule.Match.UnlessWho, couldMatch) })
}

// teamChangeRelaxesRule reports whether moving from the teams before to the teams after relaxes a rule: by joining a
// team that it exempts (UnlessWho) or that may approve for it (By), or by leaving a team that it restricts (Who).
func teamChangeRelaxesRule(ex *module.Exec, before, after []string) bool {
	joined := effect.Who{Teams: teamsExcept(after, before)}
	left := effect.Who{Teams: teamsExcept(before, after)}
	isJoinedTeam := func(name string) bool { return strings.HasPrefix(name, effect.TeamPrefix) && joined.Is(name) }
	isLeftTeam := func(name string) bool { return strings.HasPrefix(name, effect.TeamPrefix) && left.Is(name) }

	return anyRule(ex, func(rule *effect.Rule) bool {
		exempted := slices.ContainsFunc(rule.Match.UnlessWho, isJoinedTeam)
		released := slices.ContainsFunc(rule.Match.Who, isLeftTeam)
		return exempted || released || isJoinedTeam(rule.By)
	})
}

func teamsExcept(teams, others []string) []string {
	return slices.DeleteFunc(slices.Clone(teams), func(team string) bool { return slices.Contains(others, team) })
}

// approverRelaxesRule reports whether a new approver with these teams could approve calls that an operator's signature
// cannot, because a rule requires the owner or one of these teams.
func approverRelaxesRule(ex *module.Exec, teams []string) bool {
	requiresOwner := anyRule(ex, func(rule *effect.Rule) bool { return rule.By == effect.ByOwner })
	return requiresOwner || teamChangeRelaxesRule(ex, nil, teams)
}

// agentRelaxesRule reports whether registering an agent or an approver relaxes a rule, for example because the rule
// exempts it, and so needs a quorum of operators. previousTeams are the teams that it already has.
func agentRelaxesRule(ex *module.Exec, agent *Agent, previousTeams []string) bool {
	if agent.Approver {
		return approverRelaxesRule(ex, agent.Teams)
	}
	return isExemptFromRule(ex, agent.Who()) || teamChangeRelaxesRule(ex, previousTeams, agent.Teams)
}

// invitationRelaxesRule reports whether an invitation can admit an agent that relaxes a rule, for example one that the
// rule exempts. It then needs a quorum of operators. An approver has no permissions until operators accept it, so it is
// checked then.
func invitationRelaxesRule(ex *module.Exec, invitation *grant.Grant) bool {
	if !invitation.Role.HasAgents() {
		return false
	}

	// Check an agent with the invitation's own name. That of a workstation is attended: it runs on a person's machine.
	first := Agent{ID: invitation.Name, Owner: invitation.Owner, Teams: invitation.Teams}
	first.Attended = invitation.Role == grant.Workstation
	if agentRelaxesRule(ex, &first, nil) {
		return true
	}

	// Invitees control the suffixes of their IDs, through their keys, or when a workstation registers additional
	// agents.
	if !invitation.IsSingleUse() {
		return isPrefixExemptFromRule(ex, invitation.Name+"-")
	}
	return invitation.Role == grant.Workstation && isPrefixExemptFromRule(ex, grant.AgentPrefix(invitation.Name))
}
