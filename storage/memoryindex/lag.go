package memoryindex

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/wire"
)

// searchPatience is how long a search waits for the index.
const searchPatience = 3 * time.Second

// boundIndex is an index with the generation of the ledger that its entries come from.
type boundIndex struct {
	*Index
	generation string
}

// searchWhileLagging responds with what the index has now, and says what it lacks. It does not wait for the follower's
// turn.
func (f *Follower) searchWhileLagging(
	ctx context.Context, allowed func(key string) bool, query wire.MemoryQuery,
) (list wire.MemoryList, err error) {
	view, err := f.ledger.View()
	if err != nil {
		return list, err
	}
	defer func() { err = errors.Join(err, view.Close()) }()

	generations, err := view.Documents().Generations()
	if err != nil {
		return list, err
	}

	// An index that is not open yet, or is from before a restore, counts as empty.
	var indexed int64
	var found []Memory
	index := f.bound.Load()
	if index != nil && index.generation == generations.ID() {
		indexed, err = index.Position(ctx)
		if err != nil {
			return list, err
		}
		found, list.Degraded, err = index.Search(ctx, allowed, indexQuery(query, indexed), time.Now())
		if err != nil {
			return list, err
		}
	}

	found, err = f.withoutWithdrawn(view, found)
	if err != nil {
		return list, err
	}
	list.Memories = toWireMemories(found...)
	list.Behind, err = lagOf(view, indexed)
	return list, err
}

// withoutWithdrawn drops the memories that are forgotten or erased, or whose author is revoked. An old response may
// lack memories, but must not bring these back.
func (f *Follower) withoutWithdrawn(view *fsm.View, found []Memory) (kept []Memory, err error) {
	erasures, err := f.ledger.Erasures(0)
	if err != nil {
		return nil, err
	}

	for _, m := range found {
		record, err := view.Memories().Get(m.ID)
		if errors.Is(err, fsm.ErrNotFound) {
			continue // the index has passed the view
		}
		if err != nil {
			return nil, err
		}
		author, err := view.Registry().Agent(record.Author)
		if errors.Is(err, fsm.ErrNotFound) {
			continue // its record has expired, and may have been revoked
		}
		if err != nil {
			return nil, err
		}

		erased := slices.ContainsFunc(erasures, func(e entry.Erasure) bool {
			return e.Index > m.Index && erases(e, record)
		})
		if !erased && record.Forgotten == 0 && m.Index >= revokedBefore(author) {
			kept = append(kept, m)
		}
	}
	return kept, nil
}

// lagOf returns what an index with a number of entries lacks of a view, or nil.
func lagOf(view *fsm.View, indexed int64) (*wire.IndexLag, error) {
	size, err := view.Ledger().Size()
	if err != nil || indexed >= size {
		return nil, err
	}

	// An entry before the horizon may be pruned. The index is then at least as old as the horizon.
	oldestMissing, err := view.Entry(max(indexed, view.Horizon()))
	if err != nil {
		return nil, err
	}
	age := time.Now().UnixMilli() - oldestMissing.ClockMillis()
	return &wire.IndexLag{Entries: size - indexed, AgeMillis: max(age, 0)}, nil
}
