package callindex

import (
	"context"
	"fmt"

	"github.com/bizra/bizra/storage/internal/sqlindex"
)

// formWithoutSums is the version of bizra 0.1.0. It has no checksums of pages or rows.
const formWithoutSums = 32

// migrate converts a file of an earlier version in place, and connects to it. A rebuild would send every call to the
// receiver of [Index.TrackUnsent] again. If the file has no such version, [needsRebuild] is true for the error.
func (x *Index) migrate(ctx context.Context) (err error) {
	x.disconnect()
	if err := sqlindex.AddChecksums(x.path, formWithoutSums); err != nil {
		return err
	}
	if x.write, err = x.db.Conn(ctx); err != nil {
		return err
	}

	if err := x.transact(ctx, func() error { return x.withWriter(ctx, (*Writer).addRowSums) }); err != nil {
		return err
	}

	// Until a checkpoint, the file's header has the earlier version, so damage would be given new checksums.
	if _, err := x.write.ExecContext(ctx, `PRAGMA wal_checkpoint(TRUNCATE)`); err != nil {
		return err
	}
	return x.connect(ctx)
}

// addRowSums converts the tables of [formWithoutSums], and leaves any others alone.
func (w *Writer) addRowSums() error {
	// The columns count too, because one flipped bit turns the next version into this one.
	const isOld = `SELECT 1 FROM pragma_user_version
		WHERE user_version = ? AND (SELECT count(*) FROM pragma_table_info('calls')) = 10`
	if !w.queryValue(new(int), isOld, formWithoutSums) {
		return w.err
	}

	w.exec(`ALTER TABLE calls ADD COLUMN sum BLOB`)
	var record string
	var packed []byte
	const next = `SELECT record, call FROM calls WHERE record > ? ORDER BY record LIMIT 1`
	for w.queryRow([]any{&record, &packed}, next, record) {
		w.exec(`UPDATE calls SET sum = ? WHERE record = ?`, rowSum(packed), record)
	}
	w.exec(fmt.Sprintf(`PRAGMA user_version = %d`, formVersion))

	// The new checksums also cover any damage that the file already has, so only a check can find that.
	return w.SetCursor(cursorChecked, "0")
}
