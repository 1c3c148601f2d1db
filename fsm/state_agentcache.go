package fsm

import (
	"strings"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/governance/reputation"
)

// cachedAgentsMax is the number of agents in the cache.
const cachedAgentsMax = 4 << 10

// agentCache caches the decoded records of agents. Each proof reads its agent's record and conduct, and nearly each
// changes the conduct. Changed conducts are written once for each call of the machine, not once for each proof.
type agentCache struct {
	byID  map[string]*cachedAgent // by agent id
	moved []*cachedAgent          // whose conduct is not in the transaction yet

	// reputations are by account. Most accounts have no record, and the store is slow to say so.
	reputations map[string]*reputation.History
}

// cachedAgent is a cached agent.
type cachedAgent struct {
	id      string
	conduct *conduct // nil if it was not read
	moved   bool     // conduct is not in the transaction yet
}

func newAgentCache() agentCache {
	return agentCache{byID: map[string]*cachedAgent{}, reputations: map[string]*reputation.History{}}
}

func (s *agentCache) of(id string) *cachedAgent {
	k := s.byID[id]
	if k == nil {
		id = strings.Clone(id) // id is part of an envelope, which would stay in memory
		k = &cachedAgent{id: id}
		s.byID[id] = k
	}
	return k
}

// conductOf returns an agent's conduct. After changing it, call [Machine.conductMoved].
func (m *Machine) conductOf(id string) (c *conduct, err error) {
	if k := m.agents.byID[id]; k != nil && k.conduct != nil {
		return k.conduct, nil
	}
	c, err = loadConduct(m.txn, id)
	if err == nil {
		m.agents.of(id).conduct = c
	}
	return c, err
}

func (m *Machine) conductMoved(id string) {
	if k := m.agents.of(id); !k.moved {
		k.moved = true
		m.agents.moved = append(m.agents.moved, k)
	}
}

// reputationOf returns the history of an account's violations. Whoever changes it must save it.
func (m *Machine) reputationOf(account string) (*reputation.History, error) {
	if cached := m.agents.reputations[account]; cached != nil {
		return cached, nil
	}

	violations, err := loadReputation(m.txn, account)
	if err == nil {
		m.agents.reputations[account] = violations
	}
	return violations, err
}

// writeConducts adds the changed conducts to the transaction.
func (m *Machine) writeConducts() error {
	for i, k := range m.agents.moved {
		if err := kv.Save(m.txn, stateConduct.Key(k.id), k.conduct); err != nil {
			return err
		}
		k.moved = false
		m.agents.moved[i] = nil
	}

	m.agents.moved = m.agents.moved[:0]
	return nil
}

// boundAgentCache empties the cache if it is full. It must not be called while a proof is judged.
func (m *Machine) boundAgentCache() error {
	if len(m.agents.byID) < cachedAgentsMax {
		return nil
	}
	if err := m.writeConducts(); err != nil {
		return err
	}
	clear(m.agents.byID)
	clear(m.agents.reputations)
	return nil
}
