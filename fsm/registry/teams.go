package registry

import (
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

// Teams are in the registry and not in the constitution, so that hiring someone needs no new federation document.

// teamChange is payload.data of agent.teams.
type teamChange struct {
	name  string // of an agent, or of a grant with agents
	teams []string
	// key is the key of that grant, or else of that agent. It may be zero. Cosigners specify it, because one operator
	// could give the name to another key while they are signing.
	key federation.Key
}

// readTeams parses payload.data of agent.teams.
func (a *Action) readTeams(data *pci.Object) {
	if !data.Has("teams") {
		data.Failf("data.teams is required: use an empty list to remove the agent from all teams")
	}

	a.teams = teamChange{name: readManagedID(data), teams: effect.ReadTeams(data)}

	// The optional key pins the name, which one operator could give to another key while the others are signing.
	if data.Has("key") && !pci.DecodeHex(a.teams.key[:], data.Text("key", 64)) {
		data.Failf("data.key must be 64 lowercase hexadecimal digits")
	}
}

// setTeams applies agent.teams. If the name is that of a grant (an invitation or key), it sets the teams of all agents
// that this admits, and otherwise those of the agent with that ID. It requires a quorum of operators if that relaxes a
// rule, for example by joining an exempt team.
func (r *Registry) setTeams(ex *module.Exec, by signers, change *teamChange) error {
	named, agent, err := findTeamMember(ex, change.name)
	if err != nil {
		return err
	}

	// One operator could have given the name to another key while the cosigners were signing.
	keyMatches := change.key == federation.Key{} || change.key == named.Key || change.key == agent.PublicKey
	if !keyMatches {
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonUnknown)
	}

	setter := &teamSetter{registry: r, ex: ex, teams: change.teams, by: by.issuer(ex)}
	if canHaveTeams(named) {
		err = setter.setGrant(named)
	} else {
		err = setter.setAgent(&agent)
	}
	if err != nil {
		return err
	}
	return by.checkQuorumIfRelaxing(ex, setter.relaxesRule)
}

// canHaveTeams reports whether a grant is one whose agents or approver can belong to teams.
func canHaveTeams(g *grant.Grant) bool {
	return g.Kind != grant.KindToken && g.State != grant.Revoked && (g.Role.HasAgents() || g.Role == grant.Approver)
}

// findTeamMember resolves the name in agent.teams. It returns the grant with that name if it [canHaveTeams], and
// otherwise the agent with that ID and the grant that admitted it. A result that does not exist is zero. It denies a
// name that matches neither.
func findTeamMember(ex *module.Exec, name string) (*grant.Grant, Agent, error) {
	named, found, err := loadGrantByName(ex.Tx, name)
	if err != nil || (found && canHaveTeams(named)) {
		return named, Agent{}, err
	}

	agent, found, err := LoadAgent(ex.Tx, name)
	if err != nil {
		return nil, agent, err
	}
	if !found || agent.RevokedMillis != 0 {
		return nil, agent, module.Deny(pci.RejectInvariantFailed, ReasonAgentUnknown)
	}

	// The ID of an invited approver is not the name of its grant.
	held, _, err := loadGrant(ex.Tx, agent.Grant)
	return held, agent, err
}

// teamSetter applies one change of teams to a grant or an agent, and to everything that it admitted.
type teamSetter struct {
	registry *Registry
	ex       *module.Exec
	teams    []string
	by       grant.Issuer

	relaxesRule bool // the change relaxes a rule for at least one of them
}

// setAgent replaces an agent's teams, and records in s.relaxesRule whether that relaxes a rule, which requires a quorum
// of operators. TeamsBy makes the agent depend on the operator who made the change.
func (s *teamSetter) setAgent(agent *Agent) error {
	s.relaxesRule = s.relaxesRule || teamChangeRelaxesRule(s.ex, agent.Teams, s.teams)
	agent.Teams = s.teams
	agent.TeamsBy = &s.by
	return s.registry.putAgent(s.ex, agent)
}

// setGrant sets the teams of all present and future agents of a grant (an invitation or key), and recursively of the
// grants that it admitted. It records in s.relaxesRule whether that relaxes a rule, which requires a quorum of
// operators.
func (s *teamSetter) setGrant(g *grant.Grant) error {
	s.relaxesRule = s.relaxesRule || teamChangeRelaxesRule(s.ex, g.Teams, s.teams)
	g.Teams = s.teams
	g.TeamsBy = &s.by
	if err := s.registry.putGrant(s.ex, g); err != nil {
		return err
	}
	if err := forEachAgent(s.ex, g, s.setAgent); err != nil {
		return err
	}

	return forEachChildGrant(s.ex, g, func(child *grant.Grant) error {
		// A workstation's teams say what its agents may do. Who may approve for a team is a separate decision.
		isItsApprover := g.Role == grant.Workstation && child.Role == grant.Approver
		if isItsApprover || !canHaveTeams(child) {
			return nil
		}
		return s.setGrant(child)
	})
}
