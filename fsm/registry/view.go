package registry

import (
	"cmp"
	"context"
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

// View reads the registry in one state. Any goroutine may use it.
type View struct {
	state store.Reader
	cache *ViewCache // may be nil
}

// NewView returns a view of the registry in a state.
func NewView(state store.Reader) View { return View{state: state} }

// Agents lists agents whose IDs come after the given one, sorted by ID. It returns at most min(countMax, [kv.PageMax])
// items.
func (v View) Agents(after string, countMax int) ([]Agent, error) {
	agents, err := kv.List[Agent](v.state, stateAgent, stateAgent.After(after), countMax)
	if err != nil {
		return nil, err
	}

	// Removing an operator does not rewrite the agents that it admitted, so apply that here.
	for i := range agents {
		if err := agents[i].applyOperatorRemovals(v.state); err != nil {
			return nil, err
		}
	}
	return agents, nil
}

// Agent returns the agent with an ID, or [store.ErrNotFound].
func (v View) Agent(id string) (*Agent, error) {
	if cached := v.cache.get(id); cached != nil {
		return cached, nil
	}

	agent, err := kv.Get[Agent](v.state, stateAgent.Key(id), fmt.Sprintf("agent %q", id))
	if err != nil {
		return nil, err
	}

	// Removing an operator does not rewrite the agents that it admitted, so apply that here.
	if err := agent.applyOperatorRemovals(v.state); err != nil {
		return nil, err
	}

	v.cache.put(agent)
	return agent, nil
}

// AccountEnded reports whether an agent is revoked, together with all its instances, the running copies that share its
// account. Instances come from one invitation, so their account ends when that is revoked.
func (v View) AccountEnded(agent *Agent) (bool, error) {
	if agent.RevokedMillis == 0 || !agent.IsInstance() {
		return agent.RevokedMillis != 0, nil
	}

	invitation, err := loadIndexedGrant(v.state, agent.Admitted.Invitation)
	if err != nil || invitation.State != grant.Revoked {
		return false, err
	}

	// The account continues if another invitation shares the name, as the old and the new one do during a rotation.
	continues, err := hasInvitation(v.state, agent)
	return !continues, err
}

// AgentByKey returns the agent to which a public key belongs, or [store.ErrNotFound].
func (v View) AgentByKey(key [32]byte) (*Agent, error) {
	id, err := v.state.Get(stateAgentByKey.Key(string(key[:])))
	if err != nil {
		return nil, fmt.Errorf("agent of key %x: %w", key[:], err)
	}
	return v.Agent(string(id))
}

// Voters returns the nodes that should vote in the region's Raft.
func (v View) Voters() ([]Voter, error) {
	vs, err := loadVoters(v.state)
	return vs.Active, err
}

// VoterChanges returns the indexes of the entries that added the current voters or removed former ones. An index
// appears more than once if its entry changed several voters.
func (v View) VoterChanges() (indexes []int64, err error) {
	voters, err := v.Voters()
	if err != nil {
		return nil, err
	}
	for _, voter := range voters {
		indexes = append(indexes, voter.Index)
	}

	lower, upper := stateFormerVoter.Range()
	err = v.state.Scan(lower, upper, func(_, value []byte) error {
		var removal int64
		err := kv.Unmarshal(value, &removal)
		indexes = append(indexes, removal)
		return err
	})
	return indexes, err
}

// Grant returns the latest grant with a name, in any state, or [store.ErrNotFound].
func (v View) Grant(name string) (*grant.Grant, error) {
	key, err := kv.Get[[32]byte](v.state, stateGrantName.Key(name), fmt.Sprintf("access %q", name))
	if err != nil {
		return nil, err
	}
	return loadIndexedGrant(v.state, *key)
}

// GrantByKey returns the grant that a public key holds, in any state, or [store.ErrNotFound]. It never returns an
// invitation.
func (v View) GrantByKey(key [32]byte) (*grant.Grant, error) {
	return v.grantOfKind(grant.KindKey, key)
}

// GrantByToken returns the grant of a bearer token, in any state, or [store.ErrNotFound].
func (v View) GrantByToken(token string) (*grant.Grant, error) {
	return v.grantOfKind(grant.KindToken, grant.HashToken(token))
}

// Invitation returns the invitation with a public key, in any state, or [store.ErrNotFound].
func (v View) Invitation(key [32]byte) (*grant.Grant, error) {
	return v.grantOfKind(grant.KindInvitation, key)
}

// grantOfKind returns the grant under key, or [store.ErrNotFound] if there is none of the given kind: invitation, key
// or token.
func (v View) grantOfKind(kind grant.Kind, key [32]byte) (*grant.Grant, error) {
	g, _, err := loadGrant(v.state, key)
	if err != nil {
		return nil, err
	}
	if g.Kind != kind {
		return nil, fmt.Errorf("%s: %w", kind, store.ErrNotFound)
	}
	return g, nil
}

// Grants lists the grants (invitations, keys and tokens) whose names come after the given one, sorted by name. It
// returns at most min(countMax, [kv.PageMax]) items.
func (v View) Grants(after string, countMax int) ([]grant.Grant, error) {
	keys, err := kv.List[[32]byte](v.state, stateGrantName, stateGrantName.After(after), countMax)
	if err != nil {
		return nil, err
	}

	grants := make([]grant.Grant, len(keys))
	for i, key := range keys {
		g, err := loadIndexedGrant(v.state, key)
		if err != nil {
			return nil, err
		}
		grants[i] = *g
	}
	return grants, nil
}

// CountLeases returns how many keys hold a lease of a reusable invitation at a time, in Unix milliseconds.
func (v View) CountLeases(invitation [32]byte, nowMillis int64) (int64, error) {
	live, _, err := listOpenGrants(v.state, invitation, nowMillis)
	return int64(len(live)), err
}

// CountAgents returns the number of agents, including the revoked ones.
func (v View) CountAgents(ctx context.Context) (count int64, err error) {
	lower, upper := stateAgent.Range()
	err = v.state.Scan(lower, upper, func(_, _ []byte) error {
		count++
		return ctx.Err()
	})
	return count, err
}

// TryJoin evaluates a proof of access.join, which redeems an invitation, without applying it, and returns the invitee's
// key. A denial is a [*pci.Reject]. Its reason is [grant.ReasonUnchanged] if the invitee has already joined.
func (v View) TryJoin(
	env *pci.Envelope, act *Action, doc *federation.Document, region string, now module.Time,
) (invitee [32]byte, err error) {
	join := &act.access.Join
	invitation, err := loadSigningGrant(v.state, env, action.Invitations)
	if err := cmp.Or(err, act.CheckLedger(doc, region)); err != nil {
		return join.Key, err
	}

	_, err = checkJoin(v.state, invitation, join, now)
	return join.Key, err
}
