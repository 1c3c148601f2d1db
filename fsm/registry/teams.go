package registry

import (
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
)

// Teams are in the registry and not in the constitution, so that hiring somebody needs no new federation document.

// teamChange is payload.data of agent.teams.
type teamChange struct {
	name  string // of an agent, or of a grant with agents
	teams []string
}

func (a *Action) readTeams(data *pci.Object) {
	if !data.Has("teams") {
		data.Failf("data.teams is missing: an empty list removes the agent from all teams")
	}
	a.teams = teamChange{name: readManagedID(data), teams: effect.ReadTeams(data)}
}

// setTeams applies agent.teams to the agent and to the grant with a name. At least one must exist.
func (r *Registry) setTeams(ex *module.Exec, change *teamChange) error {
	isAgent, err := r.setTeamsOfAgent(ex, change.name, change.teams)
	if err != nil {
		return err
	}

	named, found, err := loadGrantByName(ex.Tx, change.name)
	switch {
	case err != nil:
		return err
	case found && named.State != grant.Revoked && (named.Role.HasAgents() || named.Role == grant.Approver):
		return r.setTeamsOfGrant(ex, named, change.teams)
	case !isAgent:
		return module.Deny(pci.RejectInvariantFailed, ReasonAgentUnknown)
	}
	return nil
}

func (r *Registry) setTeamsOfAgent(ex *module.Exec, id string, teams []string) (found bool, err error) {
	var agent Agent
	found, err = kv.Load(ex.Tx, stateAgent.Key(id), &agent)
	if err != nil || !found || agent.RevokedMillis != 0 {
		return false, err
	}

	agent.Teams = teams
	return true, r.putAgent(ex, agent, agent.RegisteredMillis)
}

// setTeamsOfGrant sets the teams of all present and future agents of an invitation, a workstation or an approver.
func (r *Registry) setTeamsOfGrant(ex *module.Exec, g *grant.Grant, teams []string) error {
	g.Teams = teams
	if err := r.putGrant(ex, g); err != nil {
		return err
	}

	for _, id := range g.Agents {
		agent, err := kv.Get[Agent](ex.Tx, stateAgent.Key(id), "agent of a grant")
		if err != nil {
			return err
		}

		// After a revocation, an operator may have given the id to another key.
		if agent.Admitted == nil || agent.Admitted.Holder != g.Key {
			continue
		}
		if _, err := r.setTeamsOfAgent(ex, id, teams); err != nil {
			return err
		}
	}

	// A workstation's teams say what its agents may do. Who may approve for a team is a decision of its own.
	if g.Kind != grant.KindInvitation {
		return nil
	}
	return eachOpenGrant(ex, openUnder(g.Key), func(holder *grant.Grant) error {
		return r.setTeamsOfGrant(ex, holder, teams)
	})
}
