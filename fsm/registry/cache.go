package registry

import (
	"bytes"
	"slices"
	"sync"

	"github.com/bizra/bizra/fsm/store"
)

// ViewCache keeps decoded agents for the views of consecutive states in which all agents are the same, because the
// leader reads the sender of every tool call. Any goroutine may use it. A nil cache keeps nothing.
//
// Authentication reads it too, so it must never outlive a revocation. Nothing is invalidated in place: a commit that
// may change an agent gets an empty cache, which the views of earlier states cannot fill.
type ViewCache struct {
	mu     sync.Mutex
	agents map[string]*Agent // guarded by mu; the values do not change
}

// Advance returns the cache for the state that results from committing writes to the state of c.
func (c *ViewCache) Advance(writes []store.Write) *ViewCache {
	// These are all records that [View.Agent] reads. The removal of an operator revokes agents without rewriting them.
	agents := stateAgent.Key("")
	formerOperators := stateFormerOperator.Key("")
	changesAgents := func(write store.Write) bool {
		return bytes.HasPrefix(write.Key, agents) || bytes.HasPrefix(write.Key, formerOperators)
	}

	if c == nil || slices.ContainsFunc(writes, changesAgents) {
		return &ViewCache{agents: map[string]*Agent{}}
	}
	return c
}

// View returns a view of the registry in one of the cache's states.
func (c *ViewCache) View(state store.Reader) View { return View{state: state, cache: c} }

// get returns a copy of the agent with an ID, or nil.
func (c *ViewCache) get(id string) *Agent {
	if c == nil {
		return nil
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if agent := c.agents[id]; agent != nil {
		return agent.clone()
	}
	return nil
}

// put keeps a copy of an agent.
func (c *ViewCache) put(agent *Agent) {
	if c == nil {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if len(c.agents) >= cachedAgentsMax {
		clear(c.agents)
	}
	c.agents[agent.ID] = agent.clone()
}

// clone returns a deep copy, so that a caller who changes an agent cannot change another caller's.
func (a *Agent) clone() *Agent {
	copied := *a
	copied.Teams = slices.Clone(a.Teams)
	copied.Admitted = clonePointer(a.Admitted)
	copied.AcceptedBy = clonePointer(a.AcceptedBy)
	copied.TeamsBy = clonePointer(a.TeamsBy)
	return &copied
}

func clonePointer[T any](value *T) *T {
	if value == nil {
		return nil
	}
	return new(*value)
}
