package callindex

import (
	"context"
	"fmt"
	"time"

	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
)

// unsent lists the calls that are new, or have changed since they were sent. Triggers fill it, so no code that writes
// calls can forget one. Without the table, nothing is listed, and there is no extra work.
const unsentSchema = `
CREATE TABLE unsent (
	number  INTEGER PRIMARY KEY,
	changes INTEGER NOT NULL, -- since the call was listed
	at      INTEGER NOT NULL  -- time of the last one in milliseconds
);
INSERT INTO unsent SELECT number, 0, 0 FROM calls;
CREATE TRIGGER calls_saved AFTER INSERT ON calls BEGIN
	INSERT OR REPLACE INTO unsent SELECT number, ` + nextChange + ` FROM calls c WHERE ran = new.ran;
END;
CREATE TRIGGER calls_followed AFTER INSERT ON followups BEGIN
	INSERT OR REPLACE INTO unsent SELECT number, ` + nextChange + ` FROM calls c WHERE entry = new.call;
	INSERT OR REPLACE INTO unsent SELECT number, ` + nextChange + ` FROM calls c
		WHERE awaits = new.call AND awaits != entry;
END;
CREATE TRIGGER calls_removed AFTER DELETE ON calls BEGIN
	DELETE FROM unsent WHERE number = old.number;
END;`

// nextChange is SQL for the last two columns of unsent, after a change of the call c.
const nextChange = `1 + coalesce((SELECT changes FROM unsent WHERE number = c.number), 0),
	CAST(1000 * unixepoch('subsec') AS INTEGER)`

// Unsent is a call that is new, or has changed since it was sent.
type Unsent struct {
	wire.Call
	changes int64
}

// TrackUnsent makes the index list the calls to send, at first all of them. [Index.MarkSent] removes them.
// This works for one receiver only.
func (x *Index) TrackUnsent(ctx context.Context) error {
	err := x.runWrite(ctx, func() error {
		x.unsent.Store(true)
		return x.createUnsent(ctx)
	})
	if err != nil {
		return fmt.Errorf("list unsent calls: %w", err)
	}
	return nil
}

// createUnsent creates the list if it is needed and missing. It must run in a transaction.
func (x *Index) createUnsent(ctx context.Context) error {
	var listed bool
	err := x.write.QueryRowContext(ctx, `SELECT count(*) FROM sqlite_schema WHERE name = 'unsent'`).Scan(&listed)
	if err == nil && x.unsent.Load() && !listed {
		_, err = x.write.ExecContext(ctx, unsentSchema+markTrigger("DELETE", "unsent"))
	}
	return err
}

// MarkSent removes calls from the list, except those that have changed since they were read.
func (x *Index) MarkSent(ctx context.Context, calls []Unsent) error {
	return x.Write(ctx, func(w *Writer) error {
		for _, c := range calls {
			w.exec(`DELETE FROM unsent WHERE number = ? AND changes = ?`, c.Number, c.changes)
		}
		return nil
	})
}

// CountUnsent returns the number of calls to send.
func (x *Index) CountUnsent(ctx context.Context) (int64, error) {
	return x.queryNumber(ctx, `SELECT count(*) FROM unsent`)
}

// ListUnsent returns the oldest calls to send, or the latest. It leaves out calls that have changed within the duration
// quiet, because they may soon change again.
func (x *Index) ListUnsent(ctx context.Context, latestFirst bool, quiet time.Duration, limit int) ([]Unsent, error) {
	order := "ASC"
	if latestFirst {
		order = "DESC"
	}

	type unsentRow struct {
		storedRow
		changes int64
	}
	query := selectRows + `, u.changes FROM unsent u JOIN calls c USING (number) WHERE u.at <= ?
		ORDER BY u.number ` + order + ` LIMIT ?`
	args := []any{time.Now().Add(-quiet).UnixMilli(), limit}
	found, err := queryAll(ctx, x, query, args, func(u *unsentRow) []any {
		return append(x.rowColumns(&u.storedRow), &u.changes)
	})
	if err != nil {
		return nil, err
	}

	rows := make([]*Row, len(found))
	for i := range found {
		if rows[i], err = found[i].complete(); err != nil {
			return nil, x.noteDamage(err)
		}
	}
	if err := x.readAttachments(ctx, rows...); err != nil {
		return nil, err
	}

	unsent := make([]Unsent, len(found))
	for i, row := range rows {
		calls.Shorten(&row.Call)
		unsent[i] = Unsent{Call: row.Call, changes: found[i].changes}
	}
	return unsent, nil
}
