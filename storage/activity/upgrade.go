package activity

import (
	"context"
	"encoding/json"
	"fmt"
	"math"

	"github.com/klauspost/compress/zstd"
)

// previousForm compressed calls with zstd, and had a row for each entry in place of runs.
const previousForm = 20

// upgrade converts an index of another version, or returns errOtherForm if it must be rebuilt. It must run in a
// transaction.
func (x *Index) upgrade(ctx context.Context, version int) error {
	if version != previousForm {
		return errOtherForm
	}

	// A workstation has its older commands nowhere else. A server's index has only what the ledger has, and may be
	// large: a rebuild runs in the background, whereas a conversion would delay the start.
	w := &Writer{ctx: context.WithoutCancel(ctx), index: x}
	if w.one(&w.hasLog, hasLoggedCalls) && !w.hasLog {
		return errOtherForm
	}

	if err := w.upgradeCalls(); err != nil {
		return err
	}
	if err := w.upgradeProgress(); err != nil {
		return err
	}

	w.exec(`ALTER TABLE entries ADD COLUMN earlier TEXT DEFAULT ''`)
	w.exec(fmt.Sprintf(`PRAGMA user_version = %d`, formVersion))
	return w.err
}

// upgradeCalls compresses each call again. An UPDATE does not mark it as unsent.
func (w *Writer) upgradeCalls() error {
	decoder, err := zstd.NewReader(nil,
		zstd.WithDecoderDictRaw(0, []byte(dictionary)),
		zstd.WithDecoderMaxMemory(rowBytesMax))
	if err != nil {
		return err
	}
	defer decoder.Close()

	ran := int64(math.MinInt64)
	var packed []byte
	for w.row([]any{&ran, &packed}, `SELECT ran, call FROM calls WHERE ran > ? ORDER BY ran LIMIT 1`, ran) {
		text, err := decoder.DecodeAll(packed, nil)
		if err != nil {
			return fmt.Errorf("%w: %w", errUnreadableRow, err)
		}
		w.exec(`UPDATE calls SET call = ? WHERE ran = ?`, w.index.packer.dict.Encode(nil, text), ran)
	}
	return w.err
}

// upgradeProgress makes a run of each row.
func (w *Writer) upgradeProgress() error {
	w.exec(`ALTER TABLE progress RENAME TO old_progress`)
	w.exec(progressSchema)

	session := &sessionProgress{scope: math.MinInt64}
	sums := &session.latest
	var lanes []byte
	columns := []any{
		&session.scope, &sums.Time, &sums.Index, &sums.Belief, &sums.Tokens, &sums.Entries, &sums.Calls, &sums.Wasted,
		&sums.Rollbacks, &sums.Overspent, &sums.Lowest, &sums.LowestIndex, &lanes,
	}

	const next = `SELECT * FROM old_progress WHERE (scope, time, entry) > (?, ?, ?) ORDER BY scope, time, entry LIMIT 1`
	for w.row(columns, next, session.scope, int64(sums.Time), sums.Index) {
		if err := json.Unmarshal(lanes, &sums.Lanes); err != nil {
			return fmt.Errorf("%w: %w", errUnreadableRow, err)
		}
		w.extendRun(session)
		w.endRun(session)
	}

	w.exec(`DROP TABLE old_progress`)
	return w.err
}
