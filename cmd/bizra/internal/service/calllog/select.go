package calllog

import (
	"context"
	"slices"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// Source lists calls: a [Log] those of this machine, [client.Calls] those of a region.
type Source interface {
	List(ctx context.Context, q wire.CallQuery) (*wire.CallPage, error)
}

// Selection is a part of the calls that a query selects.
type Selection struct {
	Calls      []wire.Call // oldest first
	HasMore    bool        // the query selects others too
	FirstEntry int64       // the source has pruned the calls before it

	// These are the sums of all pages so far; see [wire.CallPage].
	Expired, Partial int64
	PartialCalls     []wire.Call
}

func (s *Selection) add(page *wire.CallPage) {
	s.Calls = append(s.Calls, page.Calls...)
	s.FirstEntry = page.FirstEntry
	s.Expired += page.Expired
	s.Partial += page.Partial
	s.PartialCalls = append(s.PartialCalls, page.PartialCalls...)
	s.PartialCalls = s.PartialCalls[:min(len(s.PartialCalls), wire.PartialCallsMax)]
}

// Latest returns the latest count calls that a query selects.
func Latest(ctx context.Context, from Source, q wire.CallQuery, count int) (*Selection, error) {
	latest := &Selection{}
	for {
		q.Limit = min(count+1-len(latest.Calls), wire.PageItemsMax)
		page, err := from.List(ctx, q)
		if err != nil {
			return nil, err
		}

		latest.add(page)
		latest.HasMore = len(latest.Calls) > count
		if q.Before = page.Next; latest.HasMore || q.Before == 0 {
			latest.Calls = latest.Calls[:min(len(latest.Calls), count)]
			slices.Reverse(latest.Calls)
			return latest, nil
		}
	}
}

const selectedMax = 10 * wire.PageItemsMax // calls that [All] holds at a time

// All passes all calls that a query selects to each, oldest first, in at least one part.
func All(ctx context.Context, from Source, q wire.CallQuery, each func(*Selection) error) error {
	q.Limit, q.After, q.ByTime = wire.PageItemsMax, 1, true

	part := &Selection{}
	for {
		page, err := from.List(ctx, q)
		if err != nil {
			return err
		}

		part.add(page)
		if q.After = page.Next; q.After != 0 && len(part.Calls) < selectedMax {
			continue
		}

		part.HasMore = q.After != 0
		if err := each(part); err != nil || !part.HasMore {
			return err
		}
		part.Calls = part.Calls[:0]
	}
}

const followInterval = 300 * time.Millisecond

// Follow calls each for the selected calls after q.After, until the context ends. If the region was restored from a
// backup, it calls restored, and continues after the latest call that has survived.
func Follow(
	ctx context.Context,
	from Source,
	query wire.CallQuery,
	each func(wire.Call) error,
	restored func(*wire.Restored),
) error {
	for {
		page, err := listAcrossRestores(ctx, from, &query, restored)
		if err != nil && ctx.Err() != nil {
			return nil //nolint:nilerr // this is how following ends
		}
		if err != nil {
			return err
		}

		for _, call := range page.Calls {
			query.After = call.Number
			if err := each(call); err != nil {
				return err
			}
		}

		query.After = max(query.After, page.Next) // a search for words may have read calls that did not match
		if page.Next == 0 {
			_ = periodic.Sleep(ctx, followInterval) // the next request returns the context's error
		}
	}
}

// listAcrossRestores lists a page. If the region was restored, it first moves query.After back to a call that is left.
func listAcrossRestores(
	ctx context.Context, from Source, query *wire.CallQuery, restored func(*wire.Restored),
) (*wire.CallPage, error) {
	for {
		page, err := from.List(ctx, *query)
		restore := client.WasRestored(err)
		if restore == nil {
			return page, err
		}

		restored(restore)
		query.After, err = lastSurvivingCall(ctx, from, query.After, restore.Continues)
		if err != nil {
			return nil, err
		}
	}
}

// lastSurvivingCall returns the number of the latest call that is not after a number, and whose entry has survived a
// restore.
func lastSurvivingCall(ctx context.Context, from Source, number, kept int64) (int64, error) {
	for before := number + 1; before != 0; {
		page, err := from.List(ctx, wire.CallQuery{Before: before})
		if err != nil {
			return 0, err
		}

		// The index is built again after a restore. Until then its latest call is too old, and others would come twice.
		if page.Behind != nil {
			if err := periodic.Sleep(ctx, followInterval); err != nil {
				return 0, err
			}
			continue
		}

		survived := func(call wire.Call) bool { return call.Entry != nil && *call.Entry < kept }
		if i := slices.IndexFunc(page.Calls, survived); i >= 0 {
			return min(page.Calls[i].Number, number), nil // a late call ran earlier, but has a greater number
		}
		before = page.Next
	}
	return 1, nil
}
