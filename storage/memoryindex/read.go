package memoryindex

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// scopeKey returns the name of a scope in the whole region.
func scopeKey(scope, owner string) string {
	if memory.IsTeam(scope) {
		return scope
	}
	return scope + " " + owner
}

// scopeFilter returns a function that accepts the keys that an agent may read, among some scopes. A nil agent may read
// all.
func scopeFilter(a *registry.Agent, scopes []string) func(key string) bool {
	return func(key string) bool {
		scope, _, _ := strings.Cut(key, " ")
		inAllTeams := memory.IsTeam(scope) && slices.Contains(scopes, wire.AllTeams)
		asked := len(scopes) == 0 || slices.Contains(scopes, scope) || inAllTeams
		mayRead := a == nil || (key == scopeKey(scope, a.Payer()) && a.MayUseScope(scope))
		return asked && mayRead
	}
}

// Search searches for an agent, or for a reader if it is nil, once the index has size entries. If that takes too
// long, it responds with what the index has, and sets Behind.
func (f *Follower) Search(
	ctx context.Context, size int64, a *registry.Agent, q wire.MemoryQuery,
) (wire.MemoryList, error) {
	if q.Owned {
		return f.listOwned(ctx, size, a, q)
	}

	allowed := scopeFilter(a, q.Scopes)
	soon, cancel := context.WithTimeout(ctx, searchPatience)
	defer cancel()

	x, err := f.catchUp(soon, size)
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return f.searchWhileLagging(ctx, allowed, q)
	}
	if err != nil || x == nil {
		return wire.MemoryList{Memories: toWireMemories()}, err
	}

	found, degraded, err := x.Search(ctx, allowed, indexQuery(q, size), time.Now())
	return wire.MemoryList{Memories: toWireMemories(found...), Degraded: degraded}, err
}

func indexQuery(q wire.MemoryQuery, size int64) Query {
	return Query{Text: q.Query, Limit: cmp.Or(q.Limit, wire.MemoriesDefault), After: q.After, Size: size}
}

// listOwned lists what an agent's owner can forget, or for a reader what anybody can. It always waits for the index,
// because an export or an erasure must miss nothing.
func (f *Follower) listOwned(
	ctx context.Context, size int64, agent *registry.Agent, q wire.MemoryQuery,
) (wire.MemoryList, error) {
	mayRead := scopeFilter(agent, q.Scopes)
	index, err := f.catchUp(ctx, size)
	if err != nil || index == nil {
		return wire.MemoryList{Memories: toWireMemories()}, err
	}

	query := indexQuery(q, size)
	query.Text = "" // a match would give away the words of a text that is withheld
	query.Owners = func(owner string) bool { return agent == nil || owner == agent.Payer() }

	found, _, err := index.Search(ctx, scopeFilter(nil, q.Scopes), query, time.Now())
	for i, m := range found {
		if agent != nil && !mayRead(m.Key) {
			found[i].Text = ""
		}
	}
	return wire.MemoryList{Memories: toWireMemories(found...)}, err
}

// Get returns a memory by a prefix of its id, once the index has size entries.
// Only readers and its owner see the memories of a revoked agent.
func (f *Follower) Get(ctx context.Context, size int64, a *registry.Agent, prefix string) (*wire.MemoryHistory, error) {
	allowed := scopeFilter(a, nil)
	x, err := f.catchUp(ctx, size)
	if err != nil || x == nil {
		return nil, cmp.Or(err, ErrNotFound)
	}

	hidden := func(m Memory) bool { return m.Hidden && a != nil && m.Owner != a.Payer() }
	m, history, err := x.Get(ctx, size, allowed, prefix)
	if err != nil || hidden(m) {
		return nil, cmp.Or(err, ErrNotFound)
	}
	return &wire.MemoryHistory{
		Memory:  toWireMemories(m)[0],
		History: toWireMemories(slices.DeleteFunc(history, hidden)...),
	}, nil
}

func toWireMemories(all ...Memory) []wire.Memory {
	list := make([]wire.Memory, len(all))
	for i, m := range all {
		list[i] = wire.Memory{
			ID:         m.ID,
			Index:      m.Index,
			Scope:      m.Scope,
			Owner:      m.Owner,
			Author:     m.Author,
			Time:       outcome.Time(m.Time),
			Text:       m.Text,
			Replaces:   m.Replaces,
			ReplacedBy: m.ReplacedBy,
			Sources:    m.Sources,
			Until:      outcome.Time(m.Until),
			Approver:   m.Approver,
			Forgotten:  m.Forgotten,
			Revoked:    m.Hidden,
			Score:      m.Score,
		}
	}

	return list
}
