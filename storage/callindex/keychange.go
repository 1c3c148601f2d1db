package callindex

import (
	"context"
	"sort"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// An agent that joins by invitation gets the key for its call IDs from the region's log key. After the region gets new
// keys, equal calls can therefore have different IDs, and [Index.EqualCalls] does not find them.

// KeyChange finds the calls whose IDs may have been computed with another key than a request's. It is only valid as
// long as its view, and is not safe for concurrent use.
type KeyChange struct {
	index *Index
	view  *fsm.View
	entry int64 // the first one under the region's current log key; 0 if the key has never changed

	found map[comparison]*wire.EqualCalls // a page of requests often has the same comparison many times
}

type comparison struct {
	instances, tool string
	hasCurrentKey   bool // the instance that asks has joined under the current log key
}

// LastKeyChange finds the entry with which the region got its current log key.
func (x *Index) LastKeyChange(view *fsm.View) (*KeyChange, error) {
	active, err := view.Document()
	if err != nil {
		return nil, err
	}

	change := &KeyChange{index: x, view: view, found: map[comparison]*wire.EqualCalls{}}
	current, isListed := active.Region(view.Region())
	if !isListed || current.KeysSince() == 0 {
		return change, nil
	}

	size, err := view.Ledger().Size()
	if err != nil {
		return nil, err
	}

	// A pruned node may lack an old document. That counts as another key, which only causes more warnings.
	change.entry = int64(sort.Search(int(size), func(entry int) bool {
		document, err := view.DocumentAt(int64(entry))
		if err != nil {
			return false
		}
		then, wasListed := document.Region(view.Region())
		return wasListed && then.LogKey == current.LogKey
	}))
	return change, nil
}

// Uncompared describes the latest approved call of a tool that may be equal to a request of an agent, although it has
// another ID. It returns nil if there is none.
func (k *KeyChange) Uncompared(ctx context.Context, agent *registry.Agent, tool string) (*wire.EqualCalls, error) {
	wanted := comparison{instancesOf(agent.Owner, agent.Name), tool, agent.RegisteredEntry >= k.entry}
	if k.entry == 0 || wanted.instances == "" {
		return nil, nil //nolint:nilnil // there is none
	}
	if known, isKnown := k.found[wanted]; isKnown {
		return known, nil
	}

	row, err := k.latestUncompared(ctx, agent.Name, wanted)
	if err != nil {
		return nil, err
	}

	k.found[wanted] = nil
	if row != nil {
		k.found[wanted] = &wire.EqualCalls{Unknown: true, At: row.At, Entry: *row.Entry}
	}
	return k.found[wanted], nil
}

// latestUncompared returns the row for [KeyChange.Uncompared], or nil. name is the one that the instances share.
func (k *KeyChange) latestUncompared(ctx context.Context, name string, wanted comparison) (*Row, error) {
	type instance struct {
		id          string
		first, last int64 // entries of its approved calls
	}

	const query = `SELECT c.agent, min(c.entry), max(c.entry) FROM words CROSS JOIN calls c ON c.ran = words.rowid
		WHERE words MATCH ? AND c.replicas = ? AND c.entry IS NOT NULL GROUP BY c.agent ORDER BY 3 DESC`
	approved := fullTextQuery(&wire.CallQuery{Agent: name, Tool: wanted.tool, Verdict: string(outcome.Allowed)})
	instances, err := queryAll(ctx, k.index, query, []any{approved, wanted.instances},
		func(one *instance) []any { return []any{&one.id, &one.first, &one.last} })
	if err != nil {
		return nil, err
	}

	// An instance that joined before the change keeps its old key, so its later calls count too.
	for _, one := range instances {
		agent, err := k.view.Registry().Agent(one.id)
		hasCurrentKey := err == nil && min(agent.RegisteredEntry, one.first) >= k.entry
		if !hasCurrentKey || !wanted.hasCurrentKey {
			return k.index.findLatest(ctx, `entry = ?`, one.last)
		}
	}
	return nil, nil //nolint:nilnil // there is none
}
