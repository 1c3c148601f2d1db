package callindex

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
)

// selectRows begins a query whose first columns match [Index.rowColumns].
const selectRows = `SELECT c.call, (SELECT followup FROM followups WHERE call = c.awaits) `

// storedRow is a result of [selectRows].
type storedRow struct {
	row      Row
	followup []byte // nil if there is none
}

func (x *Index) rowColumns(stored *storedRow) []any {
	return []any{x.packer.scannerFor(&stored.row), &stored.followup}
}

// decodeFollowup returns nil if the row has none.
func (s *storedRow) decodeFollowup() (followup *calls.Followup, err error) {
	if s.followup != nil && json.Unmarshal(s.followup, &followup) != nil {
		return nil, errUnreadableRow
	}
	return followup, nil
}

// complete returns the row with its followup, as it stands now.
func (s *storedRow) complete() (*Row, error) {
	followup, err := s.decodeFollowup()
	s.row.Complete(followup, time.Now())
	return &s.row, err
}

// queryRows returns the rows that a query selects, without their attachments. The query begins after the columns, and
// names the table c.
func (x *Index) queryRows(ctx context.Context, query string, args ...any) ([]*Row, error) {
	stored, err := queryAll(ctx, x, selectRows+query, args, x.rowColumns)
	if err != nil {
		return nil, err
	}

	rows := make([]*Row, len(stored))
	for i := range stored {
		if rows[i], err = stored[i].complete(); err != nil {
			return nil, x.noteDamage(err)
		}
	}
	return rows, nil
}

// Describe returns the call in an entry with its followup and its attachments, or nil if the entry is not a call. It
// also works for an entry that the index has not read yet.
func (x *Index) Describe(ctx context.Context, e *entry.Entry) (*wire.Call, error) {
	call := calls.Of(e)
	if call == nil {
		return nil, nil //nolint:nilnil // there is none
	}

	if err := x.recreateIfDeleted(ctx); err != nil {
		return nil, err
	}

	stored := storedRow{row: Row{Row: *call}}
	const query = `SELECT (SELECT followup FROM followups WHERE call = ?)`
	if err := x.queryValue(ctx, &stored.followup, query, call.Awaits); err != nil {
		return nil, err
	}

	row, err := stored.complete()
	if err != nil {
		return nil, x.noteDamage(err)
	}
	return &row.Call, x.readAttachments(ctx, row)
}

// ErrSlow indicates a search that takes too long.
var ErrSlow = errors.New("the search is taking too long: narrow the time range")

// queryNumber runs a query that always gives one number.
func (x *Index) queryNumber(ctx context.Context, query string, args ...any) (int64, error) {
	found, err := queryAll(ctx, x, query, args, func(n *int64) []any { return []any{n} })
	if err != nil {
		return 0, err
	}
	return found[0], nil
}

// queryValue runs a query that finds one value by its key. Unlike [queryAll], it spares the cost of a deadline.
func (x *Index) queryValue(ctx context.Context, into any, query string, args ...any) error {
	x.reading.RLock()
	defer x.reading.RUnlock()
	return x.noteDamage(x.db.QueryRowContext(ctx, query, args...).Scan(into))
}

// queryAll runs a query and returns a value for each row. columns returns the fields of a value for the columns of the
// row.
func queryAll[T any](
	ctx context.Context, index *Index, query string, args []any, columns func(*T) []any,
) (list []T, err error) {
	if err := index.recreateIfDeleted(ctx); err != nil {
		return nil, err
	}

	index.reading.RLock()
	defer index.reading.RUnlock()

	within, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()

	rows, err := index.db.QueryContext(within, query, args...)
	if err == nil {
		for err == nil && rows.Next() {
			var v T
			err = rows.Scan(columns(&v)...)
			list = append(list, v)
		}
		err = cmp.Or(err, rows.Err(), rows.Close())
	}

	if err != nil && ctx.Err() == nil && within.Err() != nil {
		err = ErrSlow
	}
	if err != nil {
		return nil, fmt.Errorf("search calls: %w", index.noteDamage(err))
	}
	return list, nil
}
