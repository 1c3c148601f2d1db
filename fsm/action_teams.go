package fsm

import (
	"cmp"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/memory"
)

// Teams are in the registry and not in the constitution, so that hiring somebody needs no new federation document.

// teamChange is payload.data of agent.teams.
type teamChange struct {
	name  string // of an agent, or of a grant with agents
	teams []string
}

// Who returns what the rules know about the agent.
func (a *Agent) Who() effect.Who {
	who := effect.Who{Agent: a.ID, Name: a.Name, Owner: a.Owner, Teams: a.Teams}
	if a.SelfRegistered {
		who.Owner = "" // it has chosen that name
	}
	return who
}

// account names what an agent shares with its replicas: the counts of limits, and approvals. Each container has a key
// and an id of its own, so otherwise a restart would bring a new limit.
func (a *Agent) account() string { return a.Payer() + "\x00" + cmp.Or(a.Name, a.ID) }

// SharesCallsWith reports whether other is the agent itself or one of its replicas.
func (a *Agent) SharesCallsWith(other *Agent) bool { return a.account() == other.account() }

// isReplica reports whether the agent's invitation can admit others under the same name.
func (a *Agent) isReplica() bool { return a.Name != "" && a.Name != a.ID }

// MayUseScope reports whether the agent may store and recall memories in a scope. That of a team needs membership.
func (a *Agent) MayUseScope(scope string) bool {
	team, isTeam := strings.CutPrefix(scope, memory.TeamPrefix)
	return !isTeam || slices.Contains(a.Teams, team)
}

func (a *parsedAction) readTeams(data *pci.Object) {
	if !data.Has("teams") {
		data.Failf("data.teams is missing: an empty list removes the agent from all teams")
	}
	a.teams = teamChange{name: managedAgentID(data), teams: effect.ReadTeams(data)}
}

// setTeams applies agent.teams to the agent and to the grant with a name. At least one must exist.
func (m *Machine) setTeams(eval *evaluation) error {
	change := &eval.act.teams
	isAgent, err := m.setTeamsOfAgent(change.name, change.teams)
	if err != nil {
		return err
	}

	named, found, err := m.grants().byName(change.name)
	switch {
	case err != nil:
		return err
	case found && named.State != grant.Revoked && (named.Role.HasAgents() || named.Role == grant.Approver):
		return m.setTeamsOfGrant(named, change.teams)
	case !isAgent:
		return module.Deny(pci.RejectInvariantFailed, reasonAgentUnknown)
	}
	return nil
}

func (m *Machine) setTeamsOfAgent(id string, teams []string) (found bool, err error) {
	var agent Agent
	found, err = kv.Load(m.scratch, stateAgent.Key(id), &agent)
	if err != nil || !found || agent.RevokedMillis != 0 {
		return false, err
	}

	agent.Teams = teams
	return true, m.putAgent(agent, agent.RegisteredMillis)
}

// setTeamsOfGrant sets the teams of all present and future agents of an invitation, a laptop or an approver.
func (m *Machine) setTeamsOfGrant(g *grant.Grant, teams []string) error {
	g.Teams = teams
	if err := m.putGrant(g); err != nil {
		return err
	}

	for _, id := range g.Agents {
		agent, err := kv.Get[Agent](m.scratch, stateAgent.Key(id), "agent of a grant")
		if err != nil {
			return err
		}

		// After a revocation, an operator may have given the id to another key.
		if agent.Admitted == nil || agent.Admitted.Holder != g.Key {
			continue
		}
		if _, err := m.setTeamsOfAgent(id, teams); err != nil {
			return err
		}
	}

	// A laptop's teams say what its agents may do. Who may approve for a team is a decision of its own.
	if g.Kind != grant.KindInvitation {
		return nil
	}
	return m.eachOpenGrant(openUnder(g.Key), func(holder *grant.Grant) error {
		return m.setTeamsOfGrant(holder, teams)
	})
}

// checkNameFree denies an agent that would register itself under the name of an invitation. Rules would take it for
// one of that invitation's agents.
func (m *Machine) checkNameFree(id string) error {
	invited, found, err := m.grants().byName(id)
	if err == nil && found && invited.Role.HasAgents() {
		return pci.Rejectf(pci.RejectRoleViolation,
			"%q is the name of an invitation: join with its line, or choose another sender.agent_id", id)
	}
	return err
}
