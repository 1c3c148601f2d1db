package fsm

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
)

// checkTip reads the session of a proof, and denies a step that does not build on one of its tips. It runs before all
// gates that make an entry or count against the agent. So the steps that were signed ahead of a denied one leave no
// trace.
func (m *Machine) checkTip(eval *evaluation) (err error) {
	st := &eval.act.step
	if st.Session == "" {
		return nil
	}

	eval.session, eval.newest, err = m.session(st.Session)
	if err != nil || st.Type == session.Genesis {
		return err
	}
	if eval.session == nil {
		// A first transition opens its session by naming the federation document, as session.open does.
		if eval.act.name != action.SessionTransition || st.StateHash != m.head.DocumentDigest {
			return module.Deny(pci.RejectStateMismatch, session.ReasonSessionUnknown)
		}

		// Otherwise anybody could replay the session in another region that accepts the agent's key.
		if !eval.act.inRegion {
			return pci.Rejectf(pci.RejectSchema,
				`data.region is missing: this proof opens its session, so add "region": %q`, m.cfg.Region)
		}
		return nil
	}

	tip, ok := eval.session.Session.Tip(st.StateHash)
	if !ok {
		return module.Deny(pci.RejectStateMismatch, session.ReasonNotATip)
	}

	eval.parent = tip.Index
	eval.from = tip.State.String()
	return nil
}

// applySession opens a session or adds a step to one, after [Machine.checkTip]. It runs the FATE, session, budget and
// license gates.
func (m *Machine) applySession(eval *evaluation) error {
	step := &eval.act.step
	step.Index = m.log.Size()
	if step.Type == session.Genesis {
		return m.openSession(eval)
	}
	if eval.session == nil {
		eval.session = m.newSession(session.Unopened(*step), eval.act.tier)
	}

	rec := eval.session
	current := &rec.Session
	if err := current.CheckRole(step.Agent); err != nil {
		return err
	}
	if err := current.CheckHeads(step); err != nil {
		return err
	}
	if err := m.judgeFate(eval); err != nil {
		return err
	}

	next, err := m.step(eval)
	if err != nil {
		return err
	}
	if err := m.checkBudget(eval, rec); err != nil {
		return err
	}
	if err := m.checkLicenses(eval); err != nil {
		return err
	}

	// The cache must not keep a change that gets no entry. [Machine.writeChange] puts the record back.
	m.sessions.remove([]byte(current.ID))
	rec.Session = *next
	if eval.act.isCall() {
		rec.Calls++
	}
	if err := m.observe(eval, rec); err != nil {
		return err
	}

	m.putSession(eval, rec)
	return m.addSpent(eval)
}

func (m *Machine) step(eval *evaluation) (_ *session.Session, err error) {
	defer m.leave(m.enter(LayerSession))
	st := &eval.act.step
	if st.Type == session.Rollback {
		if st.To, err = m.ancestor(eval); err != nil {
			return nil, err
		}
	}
	return eval.session.Session.Apply(st)
}

// openSession opens a session. Its first proof names the federation document, and every later one names an earlier
// proof. So no step of a session is valid in another federation.
func (m *Machine) openSession(eval *evaluation) error {
	if eval.env.Payload.StateHash != hexOf(m.head.DocumentDigest[:]) {
		return module.Deny(pci.RejectPolicyMismatch, session.ReasonOtherDocument)
	}
	if eval.session != nil {
		return module.Deny(pci.RejectStateMismatch, session.ReasonSessionExists)
	}

	rec := m.newSession(session.Open(eval.act.step), eval.act.tier)
	eval.out.Budget = new(rec.budget(m.constitution))
	m.putSession(eval, rec)
	return nil
}

// newSession returns the record of a new session. tier may be nil.
func (m *Machine) newSession(opened session.Session, tier *budget.Tier) *sessionRecord {
	// The record is cached. Its strings are parts of the envelope, which would stay in memory with them.
	opened.ID = strings.Clone(opened.ID)
	opened.Opener = strings.Clone(opened.Opener)
	for i, agent := range opened.Agents {
		opened.Agents[i] = strings.Clone(agent)
	}

	return &sessionRecord{Session: opened, Tier: m.chooseTier(tier)}
}

// checkKeyUnused denies a public key that has or had any role in the region.
func (m *Machine) checkKeyUnused(g store.Getter, key [32]byte) error {
	granted, err := kv.Has(g, grantKey(key))
	if err != nil {
		return err
	}
	if granted {
		return module.Deny(pci.RejectInvariantFailed, reasonKeyTaken)
	}
	return m.checkKeyUnregistered(g, key)
}

// checkKeyUnregistered denies a key that belongs to an agent, an operator, a region, or a present or former voter.
func (m *Machine) checkKeyUnregistered(g store.Getter, key [32]byte) error {
	if _, taken := m.docKeys[key]; taken {
		return module.Deny(pci.RejectInvariantFailed, reasonKeyTaken)
	}

	taken, err := kv.Has(g, stateKey.Key(string(key[:])))
	if err == nil && !taken {
		taken, err = kv.Has(g, stateSpent.Key(string(key[:])))
	}
	if err != nil {
		return err
	}

	vs, err := votersOf(g)
	if err != nil {
		return err
	}
	_, err = vs.find(key)
	isVoter := err == nil
	if taken || isVoter {
		return module.Deny(pci.RejectInvariantFailed, reasonKeyTaken)
	}
	return nil
}

func (m *Machine) registerAgent(a Agent, logTime int64) error {
	var was Agent
	found, err := kv.Load(m.scratch, stateAgent.Key(a.ID), &was)
	if err != nil {
		return err
	}

	active := found && was.RevokedMillis == 0
	if active && was.SelfRegistered && was.PublicKey == a.PublicKey {
		// The agent has registered itself, and the operator now gives it an owner.
		return m.putAgent(a, was.RegisteredMillis)
	}
	if active {
		return module.Deny(pci.RejectInvariantFailed, reasonAgentExists)
	}
	if found && was.Owner != a.Owner {
		return module.Deny(pci.RejectInvariantFailed, reasonOwnerDiffers)
	}
	if err := m.checkKeyUnused(m.scratch, a.PublicKey); err != nil {
		return err
	}
	return m.putAgent(a, logTime)
}

func (m *Machine) putAgent(a Agent, logTime int64) error {
	m.agents.registry++
	a.RegisteredMillis = logTime
	m.scratch.Set(stateKey.Key(string(a.PublicKey[:])), []byte(a.ID))
	return kv.Save(m.scratch, stateAgent.Key(a.ID), &a)
}

func (m *Machine) revokeAgent(id string, logTime int64) error {
	var a Agent
	key := stateAgent.Key(id)
	found, err := kv.Load(m.scratch, key, &a)
	if err != nil {
		return err
	}
	if !found {
		return module.Deny(pci.RejectInvariantFailed, reasonAgentUnknown)
	}
	if a.RevokedMillis != 0 {
		return module.Deny(pci.RejectInvariantFailed, reasonAgentRevoked)
	}
	m.agents.registry++
	a.RevokedMillis = logTime

	// The calls of a replica go on in the others, and end with their invitation.
	if !a.isReplica() {
		if err := m.forgetCalls(a.account()); err != nil {
			return err
		}
	}
	return kv.Save(m.scratch, key, &a)
}

// votersOf reads the nodes that should vote in the region.
func votersOf(g store.Getter) (*voters, error) {
	vs := &voters{}
	_, err := kv.Load(g, stateVoters.Key(""), vs)
	return vs, err
}

// changeVoters changes which nodes should vote. The leader then changes Raft's configuration accordingly. A removed
// voter can never return with the same key: it may have lost its disk since, and with it the votes that it gave.
func (m *Machine) changeVoters(c *voterChange) error {
	vs, err := votersOf(m.scratch)
	if err != nil {
		return err
	}

	switch c.op {
	case action.VoterTransfer:
		_, err = vs.find(c.voter.NodeKey)
		return err
	case action.VoterAdd:
		err = m.addVoter(vs, c.voter)
	case action.VoterReplace:
		err = m.removeVoter(vs, c.replaces)
		if err == nil {
			err = m.addVoter(vs, c.voter)
		}
	default:
		if len(vs.Active) == 1 {
			return module.Deny(pci.RejectInvariantFailed, reasonLastVoter)
		}
		err = m.removeVoter(vs, c.voter.NodeKey)
	}

	if err != nil {
		return err
	}
	return kv.Save(m.scratch, stateVoters.Key(""), vs)
}

func (m *Machine) addVoter(vs *voters, v Voter) error {
	if _, err := vs.find(v.NodeKey); err == nil {
		return module.Deny(pci.RejectInvariantFailed, reasonVoterExists)
	}

	spent, err := kv.Has(m.scratch, stateSpent.Key(string(v.NodeKey[:])))
	if err != nil {
		return err
	}
	if spent {
		return module.Deny(pci.RejectInvariantFailed, reasonVoterIDSpent)
	}
	if len(vs.Active) >= votersMax {
		return module.Deny(pci.RejectInvariantFailed, reasonVotersFull)
	}
	if err := m.settleVoter(v.NodeKey); err != nil {
		return err
	}

	v.Index = m.log.Size()
	vs.Active = append(vs.Active, v)
	return nil
}

func (m *Machine) removeVoter(vs *voters, node federation.Key) error {
	i, err := vs.find(node)
	if err != nil {
		return err
	}
	if err := m.revokeGrantOf(node); err != nil {
		return err
	}

	vs.Active = slices.Delete(vs.Active, i, i+1)
	return kv.Save(m.scratch, stateSpent.Key(string(node[:])), m.log.Size())
}

// find returns the position of a voter, or denies an unknown one.
func (vs *voters) find(node [32]byte) (int, error) {
	i := slices.IndexFunc(vs.Active, func(v Voter) bool { return v.NodeKey == node })
	if i < 0 {
		return 0, module.Deny(pci.RejectInvariantFailed, reasonVoterUnknown)
	}
	return i, nil
}
