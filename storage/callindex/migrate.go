package callindex

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/storage/internal/sqlindex"
)

// bizra 0.1.0 deletes a file whose user_version is not 32. So every version keeps that value, has its own number in
// application_id, and leaves the existing columns and their encodings as 0.1.0 reads and writes them.
//
// 0.1.0 maintains nothing that later versions have added, not even the checksums. Triggers mark a file that it has
// written to, which then counts as [firstVersion] and is migrated again. So a migration must be idempotent.

// firstVersion is the version of bizra 0.1.0.
const firstVersion = 32

// ignoreOwnMarks keeps the writes of one connection from marking the file.
const ignoreOwnMarks = `CREATE TEMP TRIGGER IF NOT EXISTS own_marks BEFORE INSERT ON main.places
	WHEN new.name = 'written by 0.1.0' BEGIN SELECT RAISE(IGNORE); END`

// markTrigger returns the statement that makes an event in a table mark the file.
func markTrigger(event, table string) string {
	return fmt.Sprintf(`CREATE TRIGGER IF NOT EXISTS %s_marks AFTER %s ON %[1]s BEGIN
		INSERT OR REPLACE INTO places VALUES ('written by 0.1.0', ''); END;`, table, event)
}

// versionStatements returns the statements that give a file [formVersion]. A transaction of 0.1.0 moves a cursor,
// prunes or deletes from unsent, so the triggers cost nothing for each new call.
func versionStatements() string {
	return markTrigger("INSERT", "places") + markTrigger("DELETE", "calls") + markTrigger("DELETE", "counts") +
		markTrigger("DELETE", "scores") +
		fmt.Sprintf(`DELETE FROM places WHERE name = 'written by 0.1.0'; PRAGMA application_id = %d;`, formVersion)
}

// readVersion returns the version of a file, or 0 if it is unknown.
func readVersion(ctx context.Context, conn sqlindex.Conn) (version int, err error) {
	// No trigger fires if 0.1.0 creates the table unsent.
	const query = `SELECT CASE
		WHEN user_version != ?1 THEN 0
		WHEN application_id = 0 OR EXISTS (SELECT 1 FROM places WHERE name = 'written by 0.1.0') THEN ?1
		WHEN (SELECT count(*) FROM sqlite_schema WHERE name IN ('unsent', 'unsent_marks')) = 1 THEN ?1
		WHEN application_id > ?1 THEN application_id
		ELSE 0 END FROM pragma_user_version, pragma_application_id`
	err = conn.QueryRowContext(ctx, query, firstVersion).Scan(&version)
	return version, err
}

// migrate converts a file of an earlier version in place, and connects to it. A rebuild would send every call to the
// receiver of [Index.TrackUnsent] again. If the file's version is unknown or above latest, [needsRebuild] is true for
// the error.
func (x *Index) migrate(ctx context.Context, latest int) error {
	x.disconnect()
	unchecked, err := sqlindex.OpenUnchecked(x.path, busyTimeout)
	if err != nil {
		return err
	}

	version, err := readVersion(ctx, unchecked)
	if err := cmp.Or(unchecked.Close(), ctx.Err()); err != nil {
		return err
	}
	if IsDiskError(err) {
		return err
	}
	if version < firstVersion || version > latest {
		return errors.Join(sqlindex.ErrOtherVersion, err)
	}

	if err := sqlindex.AddChecksums(x.path); err != nil {
		return err
	}
	if x.write, err = x.db.Conn(ctx); err != nil {
		return err
	}
	if _, err := x.write.ExecContext(ctx, writerSettings); err != nil {
		return err
	}
	if err := x.transact(ctx, func() error { return x.withWriter(ctx, (*Writer).convertFirstVersion) }); err != nil {
		return err
	}

	// Until a checkpoint, the database itself has the earlier version, so damage could be given new checksums.
	if _, err := x.write.ExecContext(ctx, `PRAGMA wal_checkpoint(TRUNCATE)`); err != nil {
		return err
	}
	return x.connect(ctx)
}

// convertFirstVersion gives each call of the machine's log a checksum, or verifies the one that it has.
func (w *Writer) convertFirstVersion() error {
	var record string
	var packed []byte
	const next = `SELECT record, call FROM calls WHERE record > ? ORDER BY record LIMIT 1`
	for w.queryRow([]any{&record, &packed}, next, record) {
		summed, err := w.index.packer.addSum(packed)
		if err != nil {
			return err
		}
		if !bytes.Equal(summed, packed) {
			w.exec(`UPDATE calls SET call = ? WHERE record = ?`, summed, record)
		}
	}

	// The new checksums of the pages also cover any damage that the file already has, so only a check can find that.
	_ = w.SetCursor(cursorChecked, "0") // sets w.err

	if w.queryValue(new(int), `SELECT 1 FROM sqlite_schema WHERE name = 'unsent'`) {
		w.exec(markTrigger("DELETE", "unsent"))
	}
	w.exec(beginConversion + beginRelinking + versionStatements())
	return w.err
}

// cursorUnconverted is the [Row.Ran] below which calls may lack their probes and some facets. It is 0 if none does.
const (
	cursorUnconverted = "unconverted"
	unconvertedBelow  = positionOf + `'` + cursorUnconverted + `')`
)

// beginConversion makes searches distrust the probes and the new facets. 0.1.0 may have changed any call.
const beginConversion = `DROP TABLE IF EXISTS probes;` + probeSchema + `INSERT OR REPLACE INTO places
	SELECT '` + cursorUnconverted + `', coalesce(max(ran) + 1, 0) FROM calls;`

// Convert completes a migration, in short transactions. Until then, searches are right but slow. It leaves the calls
// as they are, so none is exported again.
func (x *Index) Convert(ctx context.Context) error {
	if below, err := x.queryNumber(ctx, `SELECT `+unconvertedBelow); below == 0 {
		return err
	}

	return x.inBatches(ctx, func(w *Writer) bool {
		var lowest int64
		w.visitRows(func(row *Row, followup *calls.Followup) {
			lowest = row.Ran
			w.setWords(row.Ran, wordsOf(row, followup))
			w.newProbes = append(w.newProbes, row.Ran, probeOf(row, followup))
		}, `FROM calls c WHERE ran < ? ORDER BY ran DESC LIMIT ?`, w.cursorIndex(cursorUnconverted), entriesAtATime)

		return w.SetCursor(cursorUnconverted, strconv.FormatInt(lowest, 10)) == nil && lowest != 0
	})
}
