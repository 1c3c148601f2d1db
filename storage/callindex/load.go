package callindex

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/sdk/wire"
)

// Load adds a ledger that no longer grows, such as the replay of an audit, to a new index. It calls progress with the
// number of entries that it has read.
//
// From then on, the index's clock stands at end, the time of the last entry: a call that was pending then has not
// expired just because the ledger is read later. No search has a time limit, because the index serves nobody else.
func (x *Index) Load(ctx context.Context, ledger fsm.ViewOpener, end time.Time, progress func(entries int64)) error {
	x.loadedAt = end

	next := int64(-1)
	for more := true; more; {
		var err error
		if next, more, err = x.readOn(ctx, ledger, next); err != nil {
			return err
		}
		progress(next)
	}
	return nil
}

// now returns the time by which waits end.
func (x *Index) now() time.Time {
	if x.loadedAt.IsZero() {
		return time.Now()
	}
	return x.loadedAt
}

// withSearchTimeout limits the time of one search, unless [Index.Load] has filled the index.
func (x *Index) withSearchTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if x.loadedAt.IsZero() {
		return context.WithTimeout(ctx, searchTimeout)
	}
	return context.WithCancel(ctx)
}

// Each calls visit for every call that a query selects, in the order in which they were recorded, and with their whole
// arguments. It has no limit, and holds one call at a time.
//
// It also visits the calls that lack the words of [wire.ActivityQuery.Text], so that the caller can count those whose
// arguments could not be searched.
func (x *Index) Each(
	ctx context.Context, query wire.ActivityQuery, visit func(call *wire.Call, hasWords bool) error,
) (err error) {
	words := searchWords(query.Text)
	query.Text = ""
	query.After = 1

	clause, args := selection(&query)
	rows, err := x.db.QueryContext(ctx, selectRows+clause, args...)
	if err != nil {
		return fmt.Errorf("search calls: %w", err)
	}
	defer func() { err = errors.Join(err, rows.Close()) }()

	for rows.Next() {
		var row Row
		if err := rows.Scan(x.rowColumns(&row)...); err != nil {
			return fmt.Errorf("search calls: %w", err)
		}
		if err := x.complete(ctx, &row); err != nil {
			return err
		}
		if err := visit(&row.Call, row.hasWords(words)); err != nil {
			return err
		}
	}
	return rows.Err()
}
