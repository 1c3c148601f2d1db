// Package accounting is the state machine module that tracks agents' quotas, denials, reputation, rule limit usage,
// model spending, and gaps in call sequence numbers.
//
// All counters use log time and are bounded in size. Shared counters are never reset by a new key or instance. The
// package only reports exhaustion; the machine's gates decide what to deny.
//
// The horizon is the oldest entry that execution may read.
package accounting

import (
	"strings"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/governance/reputation"
)

// cachedAgentsMax is the number of cached [conduct] records at which [Accounts.Trim] empties the cache.
const cachedAgentsMax = 4 << 10

// Accounts tracks the proof counts, quota and reputation of agents. Only the goroutine that applies commands may use
// it.
//
// Nearly every proof changes its agent's [conduct], so these records stay in a write-back cache, and [Accounts.Flush]
// writes them once per commit.
type Accounts struct {
	selfRegisteredUsage *Usage

	conductCache map[string]*cachedConduct // by agent ID
	dirty        []*cachedConduct

	// reputationCache caches violation histories by account, including empty ones. Most accounts have no record, and
	// looking up a missing key in the store is slow.
	reputationCache map[string]*reputation.History
}

type cachedConduct struct {
	conduct
	agentID string
	dirty   bool // changed since the last flush
}

// New returns accounts with an empty cache. selfRegistered is the quota usage that all self-registered agents share. It
// is part of the machine's own record, so the caller saves it.
func New(selfRegistered *Usage) *Accounts {
	return &Accounts{
		selfRegisteredUsage: selfRegistered,
		conductCache:        map[string]*cachedConduct{},
		reputationCache:     map[string]*reputation.History{},
	}
}

// loadCachedConduct returns an agent's [conduct], its proof counts and quota usage, and loads it on a cache miss. It
// reads [module.Exec.ParentTx], the parent transaction, to which the cache is flushed. Call [Accounts.markDirty] after
// changing the result.
func (a *Accounts) loadCachedConduct(ex *module.Exec, id string) (*cachedConduct, error) {
	if cached := a.conductCache[id]; cached != nil {
		return cached, nil
	}

	// The ID may be a slice of an envelope. Copy it, or the cache would keep the whole envelope in memory.
	loaded := &cachedConduct{agentID: strings.Clone(id)}
	if err := loadConduct(ex.ParentTx, id, &loaded.conduct); err != nil {
		return nil, err
	}
	a.conductCache[loaded.agentID] = loaded
	return loaded, nil
}

// loadCachedReputation returns the cached violation history of an account (an agent and its instances), and loads it on
// a cache miss. A caller that changes it must also save it.
func (a *Accounts) loadCachedReputation(ex *module.Exec, account string) (*reputation.History, error) {
	if cached := a.reputationCache[account]; cached != nil {
		return cached, nil
	}

	violations, err := loadReputation(ex.ParentTx, account)
	if err == nil {
		a.reputationCache[account] = violations
	}
	return violations, err
}

// markDirty queues a changed record for the next [Accounts.Flush].
func (a *Accounts) markDirty(cached *cachedConduct) {
	if !cached.dirty {
		cached.dirty = true
		a.dirty = append(a.dirty, cached)
	}
}

// Flush writes the changed [conduct] records, agents' proof counts and quota usage, from the write-back cache to outer,
// the outermost transaction.
func (a *Accounts) Flush(outer *kv.Tx) error {
	for i, cached := range a.dirty {
		if err := kv.Save(outer, stateConduct.Key(cached.agentID), &cached.conduct); err != nil {
			return err
		}
		cached.dirty = false
		a.dirty[i] = nil
	}

	a.dirty = a.dirty[:0]
	return nil
}

// Trim flushes and empties the caches if they are full. Each loaded [AgentState] points into them and becomes invalid,
// so call it between proofs.
func (a *Accounts) Trim(outer *kv.Tx) error {
	if len(a.conductCache) < cachedAgentsMax {
		return nil
	}
	if err := a.Flush(outer); err != nil {
		return err
	}

	clear(a.conductCache)
	clear(a.reputationCache)
	return nil
}
