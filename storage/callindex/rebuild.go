package callindex

import (
	"bytes"
	"context"
	"database/sql/driver"
	"errors"
	"fmt"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/sqlitefile"
	"github.com/bizra/bizra/storage/internal/sqlindex"
)

// The next use of a damaged file sets it aside, and creates a new one. That begins with the intact calls of the
// machine's log, because a workstation has its older commands nowhere else. All other rows come from the sources again.

const suffixLock = "-lock"

// ErrDamaged indicates a damaged index. Its next use rebuilds it.
var ErrDamaged = errors.New("the call index was damaged and is being rebuilt: try again in a moment")

var errOtherLedger = errors.New("the index does not match the ledger")

// needsRebuild reports whether an index must be rebuilt.
func needsRebuild(err error) bool {
	return sqlindex.Unusable(err) || errors.Is(err, errUnreadableRow) || errors.Is(err, errOtherLedger)
}

// noteDamage makes the next use rebuild the index, if an error shows that it is damaged.
func (x *Index) noteDamage(err error) error {
	if !needsRebuild(err) {
		return err
	}
	x.damage.Store(&err)
	return fmt.Errorf("%w (%w)", ErrDamaged, err)
}

func (x *Index) mustReopen() bool {
	return x.path != "" && (x.damage.Load() != nil || x.isFileReplaced())
}

// open opens the file, and migrates or replaces it if necessary. The caller must hold writing.
func (x *Index) open(ctx context.Context) (err error) {
	// A search that is still running would return its connection to the old file to the pool.
	x.reading.Lock()
	defer x.reading.Unlock()
	x.entries.Store(0)

	if x.path == "" {
		return x.connect(ctx)
	}
	if err := x.openOrRebuild(ctx); err != nil {
		x.file.Store(nil) // so that the next use tries again
		return err
	}

	x.builds.Add(1)
	return nil
}

func (x *Index) openOrRebuild(ctx context.Context) (err error) {
	// No other process may use a new file before it has the salvaged calls.
	lock, err := durable.LockAs(ctx, x.path+suffixLock, durable.Exclusive, durable.LockPoll)
	if err != nil {
		return err
	}
	defer lock.Close()
	ctx = context.WithValue(ctx, hasLockKey{}, true)

	if damage := x.damage.Swap(nil); damage != nil && !x.isFileReplaced() {
		err = *damage
	} else if sqlindex.HasForeignCheckpoint(x.path) {
		err = x.migrate(ctx, formVersion)
	} else if err = x.connect(ctx); needsRebuild(err) {
		err = x.migrate(ctx, firstVersion)
	}

	if needsRebuild(err) {
		select {
		case x.rebuilt <- err:
		default:
		}
		if err = sqlindex.SetAside(x.path); err == nil {
			err = x.connect(ctx)
		}
	}
	if err != nil {
		return err
	}
	return x.salvage(ctx)
}

// lockingConnector makes no connection while another process replaces the file. SQLite opens the database and its log
// one after the other, so it could pair the old one with the new one, and damage that.
type lockingConnector struct {
	driver.Connector

	path string
}

// hasLockKey marks the context of [Index.openOrRebuild].
type hasLockKey struct{}

func (c lockingConnector) Connect(ctx context.Context) (driver.Conn, error) {
	if ctx.Value(hasLockKey{}) == nil {
		lock, err := durable.LockAs(ctx, c.path+suffixLock, durable.Shared, durable.LockPoll)
		if err != nil {
			return nil, err
		}
		defer lock.Close()
	}
	return c.Connector.Connect(ctx)
}

// RetryRebuilt calls search, which must bring the index up to date and then read it. It calls it again if the index
// was damaged, or was rebuilt in between, because a new file lacks calls that search has waited for.
func (x *Index) RetryRebuilt(search func() error) error {
	// One attempt finds the damage, the next creates the file, and the last reads it.
	for range 3 {
		build := x.builds.Load()
		err := search()

		cannotOpen := err != nil && x.file.Load() == nil
		isSameFile := build == x.builds.Load() && !x.isFileReplaced()
		if !errors.Is(err, ErrDamaged) && (isSameFile || cannotOpen) {
			return err
		}
	}
	return ErrDamaged
}

// salvage copies the intact calls of the machine's log from a file that was set aside, and deletes that.
func (x *Index) salvage(ctx context.Context) error {
	var batch []*Row
	flush := func() error {
		rows := batch
		batch = nil
		return x.transact(ctx, func() error {
			return x.withWriter(ctx, func(w *Writer) error { return w.restore(rows) })
		})
	}

	visit := func(stored sqlitefile.Row) error {
		if row := x.decodeLogged(stored); row != nil {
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

// decodeLogged returns the call of the machine's log in a row of any table, or nil if that has no intact one.
func (x *Index) decodeLogged(stored sqlitefile.Row) *Row {
	const callColumn, columnsMin = 4, 10
	columns := stored.Columns
	if len(columns) < columnsMin {
		return nil
	}
	summed, err := x.packer.addSum(columns[callColumn])
	if err != nil {
		return nil
	}

	// An old copy from before the migration has no checksum, so it could be damaged and hide the intact row.
	if hadSum := bytes.Equal(summed, columns[callColumn]); stored.IsUnlisted && !hadSum {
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

		// The ledger may be another one now, whose entry at that index is another call. If not, it sets these again.
		row.Awaits, row.ConversationSum, row.OutputSum = 0, nil, nil
		w.insert(row)
	}
	return w.err
}
