package callindex

import (
	"cmp"
	"context"
	"errors"
)

const cursorTraces = "traces" // not empty if texts were erased since the file was rewritten

// EraseTexts removes the texts of a call of the machine's log, which may be nil. state is its new
// [wire.Call.ArgumentsState]. See also [Index.RemoveTraces].
func (w *Writer) EraseTexts(r *Row, state string) error {
	if r == nil || !r.hasLoggedTexts() {
		return w.err
	}

	err := w.changeWithoutExport(r, func(r *Row) {
		r.Command, r.Dir, r.Project, r.Conversation, r.Key, r.Message, r.Part = "", "", "", "", "", "", ""
		r.ArgumentsState = state
	})
	return cmp.Or(err, w.SetCursor(cursorTraces, "yes"))
}

func (r *Row) hasLoggedTexts() bool {
	return cmp.Or(r.Command, r.Dir, r.Project, r.Conversation, r.Key, r.Part) != ""
}

// EraseLogged is [Writer.EraseTexts] for the calls that isSelected selects. The log has only the latest of them, so the
// index cannot simply be rebuilt.
func (x *Index) EraseLogged(ctx context.Context, state string, isSelected func(*Row) (bool, error)) error {
	const next = `FROM calls c WHERE ran > ? AND +record IS NOT NULL ORDER BY ran LIMIT ?`
	for after := int64(0); ; {
		rows, err := x.queryRows(ctx, next, after, callsAtATime)
		if err != nil || len(rows) == 0 {
			return err
		}
		after = rows[len(rows)-1].Ran

		var records []string
		for _, row := range rows {
			selected := row.hasLoggedTexts()
			if selected {
				selected, err = isSelected(row)
			}
			if err != nil {
				return err
			}
			if selected {
				records = append(records, row.Record)
			}
		}

		err = x.Write(ctx, func(w *Writer) error {
			for _, record := range records {
				_ = w.EraseTexts(w.FindRecord(record), state) // the writer keeps the error
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
}

// RemoveTraces rewrites the words and then the file, if texts were erased. Both keep what was deleted.
func (x *Index) RemoveTraces(ctx context.Context) error {
	hasTraces := false
	err := x.Write(ctx, func(w *Writer) error {
		if hasTraces = w.Cursor(cursorTraces) != ""; hasTraces {
			w.exec(`INSERT INTO words (words) VALUES ('optimize')`)
			return w.SetCursor(cursorTraces, "optimized")
		}
		return nil
	})
	if err != nil || !hasTraces {
		return err
	}

	x.writing.Lock()
	defer x.writing.Unlock()
	if x.write == nil {
		return ErrDamaged
	}

	// The copy has the size of the index, so it must not be in memory.
	_, err = x.write.ExecContext(ctx, `PRAGMA temp_store = FILE; VACUUM`)
	_, restoreErr := x.write.ExecContext(context.WithoutCancel(ctx), writerSettings+";"+ignoreOwnMarks)
	if err := cmp.Or(err, restoreErr); err != nil {
		return x.noteDamage(err)
	}

	var isBlocked bool
	err = x.write.QueryRowContext(ctx, `PRAGMA wal_checkpoint(TRUNCATE)`).Scan(&isBlocked, new(int), new(int))
	if err != nil || isBlocked {
		return cmp.Or(err, errors.New("a search is still reading the call index"))
	}

	_, err = x.write.ExecContext(ctx, `DELETE FROM places WHERE name = ? AND value = 'optimized'`, cursorTraces)
	return err
}
