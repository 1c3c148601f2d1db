package registry

import (
	"cmp"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/memory"
)

// Agent is the registry's record of an agent.
type Agent struct {
	_                struct{} `cbor:",toarray"`
	ID               string
	PublicKey        [32]byte
	Type             string // PAT or SAT
	Owner            string
	RegisteredMillis int64     // log time
	RegisteredEntry  int64     // index of the entry; earlier proofs with this ID were signed by another key
	RevokedMillis    int64     // log time; 0 unless revoked
	Approver         bool      // signs only decisions about the calls of its owner's agents, and for its teams
	Attended         bool      // runs on a person's machine, so a prompt there can approve a call
	SelfRegistered   bool      // registered by its first proof, see limits.open_registration of the constitution
	Admitted         *Admitted // nil unless an invitation admitted it
	Name             string    // shared with its instances: the name of their invitation, or ""
	Teams            []string  // sorted

	// Grant is the key of the grant that the agent is bound to, and is revoked with. It is zero if the agent is
	// self-registered, or belongs to a child federation. The issuers are copied from that grant, so that evaluating a
	// proof reads no grant.
	Grant               federation.Key
	IssuedBy            grant.Issuer
	AcceptedBy, TeamsBy *grant.Issuer
}

// Admitted ties an agent to the holder of an invitation, or to a login.
type Admitted struct {
	_             struct{} `cbor:",toarray"`
	Holder        [32]byte // key of that grant; for each agent of a workstation, the workstation's
	Invitation    [32]byte // all agents of one invitation share a quota; for the agent of a login, Holder
	ExpiresMillis int64    // Unix time at which the grant ends or ended; 0 means never
}

// ActiveAt reports whether an agent has its rights at a time, in Unix milliseconds: it is not revoked, and the access
// that it got by an invitation or a login, if any, has not expired.
func (a *Agent) ActiveAt(nowMillis int64) bool {
	ended := a.Admitted != nil && a.Admitted.ExpiresMillis != 0 && nowMillis >= a.Admitted.ExpiresMillis
	return a.RevokedMillis == 0 && !ended
}

// ActsWith reports whether a key has the rights of this agent at a time, in Unix milliseconds. The key of an approver
// has none: see [Agent.DecidesWith].
func (a *Agent) ActsWith(key [32]byte, nowMillis int64) bool {
	return !a.Approver && a.PublicKey == key && a.ActiveAt(nowMillis)
}

// DecidesWith reports whether a key can sign decisions as this approver at a time, in Unix milliseconds.
func (a *Agent) DecidesWith(key [32]byte, nowMillis int64) bool {
	return a.Approver && a.PublicKey == key && a.ActiveAt(nowMillis)
}

// Who returns the identity by which rules select the agent.
func (a *Agent) Who() effect.Who {
	who := effect.Who{Agent: a.ID, Name: a.Name, Owner: a.Owner, Teams: a.Teams, Unattended: !a.Attended}
	if a.SelfRegistered {
		who.Owner = ""         // the agent chose that name itself
		who.Unattended = false // nobody has declared whether it runs on a person's machine
	}
	return who
}

// IsAdded reports whether the holder of another key, such as a workstation, has added the agent.
func (a *Agent) IsAdded() bool { return a.Admitted != nil && a.Admitted.Holder != a.PublicKey }

// SharedOwner is the owner that all self-registered agents are charged to. Otherwise each new key would get a new
// limit. No other owner's name contains a colon.
const SharedOwner = ":self-registered"

// Payer returns the owner that the agent's spending and limits are charged to. All self-registered agents share one, or
// each new key would get a new limit.
func (a *Agent) Payer() string {
	if a.SelfRegistered {
		return SharedOwner
	}
	return a.Owner
}

// Account returns the key under which the agent and its instances, the running copies that joined under one name, share
// limits, reputation and approvals. Each container has its own key and ID, so otherwise a restart would reset its
// limits.
func (a *Agent) Account() string { return a.Payer() + "\x00" + cmp.Or(a.Name, a.ID) }

// SharesCallsWith reports whether other is the agent itself or one of its instances.
func (a *Agent) SharesCallsWith(other *Agent) bool { return a.Account() == other.Account() }

// IsInstance reports whether the agent's invitation can admit others under the same name.
func (a *Agent) IsInstance() bool { return a.Name != "" && a.Name != a.ID }

// MayUseScope reports whether the agent may store and recall memories in a scope. A team's scope requires membership.
func (a *Agent) MayUseScope(scope string) bool {
	team, isTeam := strings.CutPrefix(scope, memory.TeamPrefix)
	return !isTeam || slices.Contains(a.Teams, team)
}

// isInvitationHolder reports whether the agent's own key joined with an invitation. It is false for the agents that a
// workstation has added, whose Holder is the workstation's key, and for an operator's login that also signs as an
// agent, whose Invitation is its own key.
func (a *Agent) isInvitationHolder() bool {
	return a.Admitted != nil && a.Admitted.Holder == a.PublicKey && a.Admitted.Invitation != a.PublicKey
}

// AccountName returns the part of an [Agent.Account] that users see: an agent's ID, or the name of its instances.
func AccountName(account string) string { return account[strings.LastIndexByte(account, 0)+1:] }

// LoadAgent reads an agent without the cache. It returns the zero agent if there is none. Removing an operator does not
// rewrite the agents that it admitted, so that is applied here.
func LoadAgent(state store.Getter, id string) (agent Agent, found bool, err error) {
	found, err = kv.Load(state, stateAgent.Key(id), &agent)
	if err == nil && found {
		err = agent.applyOperatorRemovals(state)
	}
	return agent, found, err
}

// applyOperatorRemovals updates a freshly decoded agent for the removal of any operator who admitted it or set its
// teams. The agent passes to that operator's successor, or is marked as revoked. A removal writes only one record
// instead of visiting each agent, so every read must apply it; see [resolveIssuers].
func (a *Agent) applyOperatorRemovals(state store.Getter) error {
	if a.RevokedMillis != 0 {
		return nil
	}

	former, err := resolveIssuers(state, &a.IssuedBy, a.AcceptedBy, a.TeamsBy)
	if former != nil {
		a.RevokedMillis = former.LogMillis
	}
	return err
}

// bindToGrant ties the agent to g, the record that gives it access, so that it is revoked along with that grant or with
// the operators who issued it. The operators are copied, so that evaluating a proof reads no grant.
func (a *Agent) bindToGrant(g *grant.Grant) {
	a.Grant = g.Key
	a.IssuedBy = g.IssuedBy
	a.AcceptedBy = g.AcceptedBy
	a.TeamsBy = g.TeamsBy
}

// Agent returns an agent as it was before the current proof, or the zero agent if there is none. It reads a cache, and
// then [module.Exec.ParentTx], which does not have that proof's changes.
func (r *Registry) Agent(ex *module.Exec, id string) (_ Agent, found bool, err error) {
	if cached := r.agents[id]; cached != nil && cached.cacheVersion == r.cacheVersion {
		return cached.agent, true, nil
	}

	loaded := &cachedAgent{cacheVersion: r.cacheVersion}
	found, err = kv.Load(ex.ParentTx, stateAgent.Key(id), &loaded.agent)
	if err != nil || !found {
		return Agent{}, false, err
	}

	// Removing an operator does not rewrite the agents that it admitted, so apply that here.
	if r.summary.HasFormerOperators {
		if err := loaded.agent.applyOperatorRemovals(ex.ParentTx); err != nil {
			return Agent{}, false, err
		}
	}

	if len(r.agents) >= cachedAgentsMax {
		clear(r.agents)
	}
	r.agents[loaded.agent.ID] = loaded // not id, a substring that would keep the whole proof in memory
	return loaded.agent, true, nil
}

// KnownAgent is [Registry.Agent] for an agent that a proof references. It denies an unknown one.
func (r *Registry) KnownAgent(ex *module.Exec, id string) (Agent, error) {
	agent, found, err := r.Agent(ex, id)
	if err == nil && !found {
		err = module.Deny(pci.RejectInvariantFailed, ReasonAgentUnknown)
	}
	return agent, err
}

// applyRegister applies agent.register, by which an operator registers a new agent, or gives a self-registered one an
// owner. Either gets a grant. It requires a quorum of operators if that relaxes a rule, for example by exempting the
// agent.
func (r *Registry) applyRegister(ex *module.Exec, by signers, agent Agent) error {
	existing, _, err := LoadAgent(ex.Tx, agent.ID)
	if err != nil {
		return err
	}

	upgradesSelfRegistered := existing.SelfRegistered && existing.RevokedMillis == 0 &&
		existing.PublicKey == agent.PublicKey
	if !upgradesSelfRegistered {
		// Any earlier agent with this ID is another one, so all teams count as newly joined.
		existing.Teams = nil
	}
	if err := by.checkQuorumIfRelaxing(ex, agentRelaxesRule(ex, &agent, existing.Teams)); err != nil {
		return err
	}

	own := newAgentGrant(&agent, by.issuer(ex))
	if !upgradesSelfRegistered {
		return r.registerAgent(ex, own, agent)
	}

	agent.RegisteredMillis = existing.RegisteredMillis
	agent.RegisteredEntry = existing.RegisteredEntry
	agent.bindToGrant(own)
	own.Agents = []string{agent.ID}
	if err := r.putAgent(ex, &agent); err != nil {
		return err
	}
	return r.addGrant(ex, own)
}

// newAgentGrant returns a new grant for an agent or an approver.
func newAgentGrant(agent *Agent, issuer grant.Issuer) *grant.Grant {
	own := &grant.Grant{
		Name:     agent.ID,
		Kind:     grant.KindKey,
		Role:     grant.Agent,
		State:    grant.Active,
		Key:      agent.PublicKey,
		Owner:    agent.Owner,
		Teams:    agent.Teams,
		IssuedBy: issuer,
	}
	if agent.Approver {
		own.Role = grant.Approver
	}
	return own
}

// registerAgent stores a new agent together with own, the grant that gives its key access. If that key is already the
// issuing operator's login, with which it connects, the agent is bound to the login's grant instead. It denies an ID or
// a key that is in use.
func (r *Registry) registerAgent(ex *module.Exec, own *grant.Grant, agent Agent) error {
	if err := r.claimID(ex, &agent); err != nil {
		return err
	}

	held, _, err := loadGrant(ex.Tx, agent.PublicKey)
	if err != nil {
		return err
	}

	// An operator's own login may also sign as an agent, but not approve: its key has no passphrase.
	isLogin := held.Kind == grant.KindKey && isActiveAs(held, grant.Operator)
	if isLogin && held.IssuedBy.Operator == own.IssuedBy.Operator && !agent.Approver {
		if err := r.checkKeyUnregistered(ex, agent.PublicKey); err != nil {
			return err
		}

		// The agent ends with the login, and has a quota of its own.
		agent.Admitted = &Admitted{Holder: held.Key, Invitation: held.Key, ExpiresMillis: held.ExpiresMillis}
		return r.addAgent(ex, held, agent)
	}

	if err := r.CheckKeyUnused(ex, agent.PublicKey); err != nil {
		return err
	}
	if err := r.addGrant(ex, own); err != nil {
		return err
	}
	return r.addAgent(ex, own, agent)
}

// claimID denies a new agent's ID if it is in use, or belonged to another owner's agent. If it belonged to a revoked
// agent, it deletes that agent's approval requests and approvals.
func (r *Registry) claimID(ex *module.Exec, agent *Agent) error {
	existing, found, err := LoadAgent(ex.Tx, agent.ID)
	switch {
	case err != nil || !found:
		return err
	case existing.RevokedMillis == 0:
		return module.Deny(pci.RejectInvariantFailed, reasonAgentExists)
	case existing.Owner != agent.Owner:
		return module.Deny(pci.RejectInvariantFailed, reasonOwnerDiffers)
	// An instance is one of several running copies that share an account. The others may still use it, so its approvals
	// stay.
	case existing.IsInstance():
		return nil
	}

	// Removing an operator revokes its agents without visiting them, so their approvals may remain. The next agent must
	// not inherit them.
	return r.onAccountEnd(ex, existing.Account())
}

// addAgent stores a new agent, and binds it to g, the grant with which it is revoked. The caller must have checked its
// ID and key.
func (r *Registry) addAgent(ex *module.Exec, g *grant.Grant, agent Agent) error {
	agent.RegisteredMillis = ex.Now.LogMillis
	agent.RegisteredEntry = ex.EntryIndex
	agent.bindToGrant(g)
	if err := r.putAgent(ex, &agent); err != nil {
		return err
	}

	g.Agents = append(g.Agents, agent.ID)
	return r.putGrant(ex, g)
}

// SelfRegister registers an unknown agent with its first proof, in a region with open registration. from must be
// [Sender.SelfRegistering].
func (r *Registry) SelfRegister(ex *module.Exec, from *Sender) error {
	agent := from.Agent
	agent.RegisteredMillis = ex.Now.LogMillis
	agent.RegisteredEntry = ex.EntryIndex
	return r.putAgent(ex, &agent)
}

// putAgent stores an agent and reserves its key.
func (r *Registry) putAgent(ex *module.Exec, agent *Agent) error {
	ex.Tx.Set(stateAgentByKey.Key(string(agent.PublicKey[:])), []byte(agent.ID))
	return r.PutUnreserved(ex, agent)
}

// PutUnreserved stores an agent without checking or reserving its key, and invalidates the agent cache. A child
// federation's agents are stored this way, because the child can list any key without proving that it owns it.
func (r *Registry) PutUnreserved(ex *module.Exec, agent *Agent) error {
	r.cacheVersion++
	return kv.Save(ex.Tx, stateAgent.Key(agent.ID), agent)
}

// applyRevoke applies agent.revoke. It also revokes the agent's grant, which would otherwise still let the key connect
// and register other agents.
func (r *Registry) applyRevoke(ex *module.Exec, id string) error {
	agent, _, err := r.Agent(ex, id)
	if err != nil {
		return err
	}
	if err := r.RevokeAgent(ex, id); err != nil {
		return err
	}

	// If the agent's key is an operator's login, the grant stays, because one operator alone must not lock another out.
	held, found, err := loadGrant(ex.Tx, agent.Grant)
	if err != nil || !found || held.Role == grant.Operator {
		return err
	}
	return r.revokeGrant(ex, held)
}

// RevokeAgent ends the rights of an agent permanently. It denies an agent that is unknown or already revoked.
func (r *Registry) RevokeAgent(ex *module.Exec, id string) error {
	agent, found, err := LoadAgent(ex.Tx, id)
	if err != nil {
		return err
	}
	if !found {
		return module.Deny(pci.RejectInvariantFailed, ReasonAgentUnknown)
	}
	if agent.RevokedMillis != 0 {
		return module.Deny(pci.RejectInvariantFailed, ReasonAgentRevoked)
	}

	r.summary.Revocations++
	agent.RevokedMillis = ex.Now.LogMillis

	// Delete the agent's approval requests and approvals, unless it is an instance, one of several running copies that
	// share them. They then stay until the instances' invitation is revoked.
	if !agent.IsInstance() {
		if err := r.onAccountEnd(ex, agent.Account()); err != nil {
			return err
		}
	}
	return r.PutUnreserved(ex, &agent) // a reservation of its key stays as it is
}
