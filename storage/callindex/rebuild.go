package callindex

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"

	"github.com/bizra/bizra/storage/internal/sqlindex"
)

// A damaged file is set aside, and the next use creates a new one. That begins with the intact calls of the machine's
// log, because a workstation has its older commands nowhere else. All other rows come from the sources again.

// ErrDamaged indicates a damaged index. Its next use rebuilds it.
var ErrDamaged = errors.New("the call index was damaged and is being rebuilt: try again in a moment")

var errOtherLedger = errors.New("the index does not match the ledger")

// needsRebuild reports whether an index must be rebuilt.
func needsRebuild(err error) bool {
	return sqlindex.Unusable(err) || errors.Is(err, errUnreadableRow) || errors.Is(err, errOtherLedger)
}

// setAside moves the file away, unless another process has already replaced it.
func (x *Index) setAside() error {
	if x.path == "" || x.isFileReplaced() {
		return nil
	}
	if err := sqlindex.SetAside(x.path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// setAsideIfDamaged moves the file away if an error shows that it is damaged.
func (x *Index) setAsideIfDamaged(err error) error {
	if !needsRebuild(err) {
		return err
	}
	if failure := x.setAside(); failure != nil {
		return fmt.Errorf("replace the damaged call index: %w", failure)
	}
	return fmt.Errorf("%w (%w)", ErrDamaged, err)
}

// RetryRebuilt calls search, which must bring the index up to date and then read it. It calls it again if the index
// was damaged, or was rebuilt in between, because a new file lacks calls that search has waited for.
func (x *Index) RetryRebuilt(search func() error) error {
	// One attempt finds the damage, the next creates the file, and the last reads it.
	for range 3 {
		build := x.builds.Load()
		if err := search(); !errors.Is(err, ErrDamaged) && build == x.builds.Load() {
			return err
		}
	}
	return ErrDamaged
}

// rowSum returns the checksum of the column call. It shows which rows of a damaged page are intact.
func rowSum(packed []byte) []byte {
	return binary.BigEndian.AppendUint32(nil, sqlindex.Checksum(packed))
}

// salvage copies the intact calls of the machine's log from the files that were set aside, and deletes those.
func (x *Index) salvage(ctx context.Context) error {
	if x.path == "" {
		return nil
	}

	var batch []*Row
	flush := func() error {
		rows := batch
		batch = nil
		return x.transact(ctx, func() error {
			return x.withWriter(ctx, func(w *Writer) error { return w.restore(rows) })
		})
	}

	visit := func(columns [][]byte) error {
		if row := x.decodeLogged(columns); row != nil {
			batch = append(batch, row)
		}
		if len(batch) < callsAtATime {
			return nil
		}
		return flush()
	}

	return sqlindex.Salvage(x.path, visit, func() error {
		if err := flush(); err != nil {
			return err
		}

		// A commit is not synced, but a checkpoint is.
		_, err := x.write.ExecContext(ctx, `PRAGMA wal_checkpoint(TRUNCATE)`)
		return err
	})
}

// decodeLogged returns the call of the machine's log in the columns of any table, or nil if they have no intact one.
func (x *Index) decodeLogged(columns [][]byte) *Row {
	const callColumn, sumColumn = 4, 10

	hasSum := len(columns) == sumColumn+1 && bytes.Equal(columns[sumColumn], rowSum(columns[callColumn]))
	isUnmigrated := len(columns) == sumColumn
	if !hasSum && !isUnmigrated {
		return nil
	}

	row := &Row{}
	if x.packer.scannerFor(row).Scan(columns[callColumn]) != nil || row.Record == "" {
		return nil
	}
	return row
}

// restore adds salvaged calls with their keys, unless the index has them.
func (w *Writer) restore(rows []*Row) error {
	const isPresent = `SELECT 1 FROM calls WHERE ran = ? OR number = ? OR record = ?`
	for _, row := range rows {
		w.flushCalls()
		if w.queryValue(new(int), isPresent, row.Ran, row.Number, row.Record) {
			continue
		}

		// The ledger may be another one now, whose entry at that index is another call. If not, it sets this again.
		row.Awaits = 0
		w.insert(row)
	}
	return w.err
}
