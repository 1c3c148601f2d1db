package callreport

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/storage/internal/sqlindex"
)

// batchBytes is the size of the entries in one transaction.
const batchBytes = 4 << 20

// The state has gaps too, but it keeps only so many, and forgets machines that are gone. An audit must state them all,
// so it finds them in the numbers of the records.
const notesSchema = `
CREATE TABLE attachments (entry INTEGER NOT NULL, salt BLOB NOT NULL, text BLOB NOT NULL);
CREATE INDEX attachments_entry ON attachments (entry);
CREATE TABLE records (
	agent TEXT, machine TEXT, series TEXT, number INTEGER,
	entry INTEGER NOT NULL, at INTEGER NOT NULL,
	PRIMARY KEY (agent, machine, series, number)
) WITHOUT ROWID;
`

// selectGaps lists the numbers that are missing before a record, and the series that a machine has abandoned, whose end
// nobody knows. If the ledger is pruned (?1), the numbers before a series' first record may be in the pruned part.
const selectGaps = `
WITH numbered AS (
	SELECT *, lag(number, 1, iif(?1, number - 1, 0)) OVER (PARTITION BY agent, machine, series ORDER BY number) AS below
	FROM records
), begun AS (
	SELECT agent, machine, series, max(number) AS highest,
		lead(min(at)) OVER (PARTITION BY agent, machine ORDER BY min(entry)) AS abandoned
	FROM records GROUP BY agent, machine, series
), gaps AS (
	SELECT agent, machine, series, below + 1 AS low, number - 1 AS high, at FROM numbered WHERE number > below + 1
	UNION ALL
	SELECT agent, machine, series, highest + 1, 0, abandoned FROM begun WHERE abandoned IS NOT NULL
)
SELECT *, count(*) OVER () FROM gaps ORDER BY at DESC, agent, machine, series, low DESC LIMIT ?2`

// notes is a temporary database with what a report needs beside the call index: attachments and numbered records.
type notes struct{ db *sql.DB }

func openNotes(ctx context.Context, path string) (*notes, error) {
	db, err := sqlindex.Open(path)
	if err != nil {
		return nil, err
	}

	if _, err := db.ExecContext(ctx, notesSchema); err != nil {
		return nil, errors.Join(fmt.Errorf("create %s: %w", path, err), db.Close())
	}
	return &notes{db: db}, nil
}

func (n *notes) close() error { return n.db.Close() }

// read notes all entries in the range of a coverage, and adds their gaps and erasures to it.
func (n *notes) read(
	ctx context.Context, view *fsm.View, source *audit.Attachments, coverage *Coverage, progress func(next int64),
) error {
	for next := coverage.FirstEntry; next <= coverage.LastEntry; {
		batch, err := view.Ledger().Entries(next, coverage.LastEntry+1, batchBytes)
		if err != nil {
			return err
		}
		if len(batch) == 0 {
			return fmt.Errorf("failed to read replayed entry %d", next)
		}

		if err := n.addBatch(ctx, batch, source, coverage); err != nil {
			return err
		}

		next += int64(len(batch))
		progress(next)
	}

	return n.findGaps(ctx, coverage)
}

func (n *notes) addBatch(ctx context.Context, batch [][]byte, source *audit.Attachments, coverage *Coverage) error {
	tx, err := n.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // fails after a commit

	for _, text := range batch {
		recorded, err := entry.Parse(text)
		if err != nil {
			return err
		}

		if _, erases := recorded.Erasure(); erases {
			coverage.ErasureCount++
			if len(coverage.Erasures) < ListedMax {
				coverage.Erasures = append(coverage.Erasures, recorded.Index)
			}
		}

		if err := addRecord(ctx, tx, recorded); err != nil {
			return err
		}
		if err := addAttachments(ctx, tx, recorded, source); err != nil {
			return err
		}
	}
	return tx.Commit()
}

// addRecord notes the number that a machine gave to the record in an entry, if there is one.
func addRecord(ctx context.Context, tx *sql.Tx, recorded *entry.Entry) error {
	// After a policy mismatch, the record is still missing until its machine has signed it again.
	proof := recorded.Envelope
	if proof == nil || proof.Payload.Action != action.SessionTransition ||
		recorded.Outcome.Code == pci.RejectPolicyMismatch {
		return nil
	}

	serial := proof.Payload.Data.At("serial")
	number, _ := serial.At("number").Int64()
	if number < 1 {
		return nil
	}

	_, err := tx.ExecContext(ctx, `INSERT OR IGNORE INTO records VALUES (?, ?, ?, ?, ?, ?)`,
		proof.Sender.AgentID, serial.At("machine").String(), serial.At("series").String(), number,
		recorded.Index, recorded.ClockMillis())
	return err
}

func addAttachments(ctx context.Context, tx *sql.Tx, recorded *entry.Entry, source *audit.Attachments) error {
	texts, err := source.Of(ctx, recorded)
	if err != nil {
		return err
	}

	for _, text := range texts {
		const insert = `INSERT INTO attachments VALUES (?, ?, ?)`
		if _, err := tx.ExecContext(ctx, insert, recorded.Index, text.Salt[:], []byte(text.Text)); err != nil {
			return err
		}
	}
	return nil
}

func (n *notes) findGaps(ctx context.Context, coverage *Coverage) (err error) {
	rows, err := n.db.QueryContext(ctx, selectGaps, coverage.FirstEntry > 0, ListedMax)
	if err != nil {
		return fmt.Errorf("find gaps: %w", err)
	}
	defer func() { err = errors.Join(err, rows.Close()) }()

	for rows.Next() {
		var gap Gap
		err := rows.Scan(&gap.AgentID, &gap.Machine, &gap.Series, &gap.First, &gap.Last, &gap.Since, &coverage.GapCount)
		if err != nil {
			return fmt.Errorf("find gaps: %w", err)
		}
		coverage.Gaps = append(coverage.Gaps, gap)
	}
	return rows.Err()
}

func (n *notes) attachmentsOf(ctx context.Context, entry int64) (texts []attachment.Text, err error) {
	rows, err := n.db.QueryContext(ctx, `SELECT salt, text FROM attachments WHERE entry = ?`, entry)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, rows.Close()) }()

	for rows.Next() {
		var text attachment.Text
		var salt []byte
		if err := rows.Scan(&salt, &text.Text); err != nil {
			return nil, err
		}

		copy(text.Salt[:], salt)
		texts = append(texts, text)
	}
	return texts, rows.Err()
}
