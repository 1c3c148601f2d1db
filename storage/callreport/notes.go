package callreport

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/storage/internal/sqlindex"
)

// The state has gaps too, but it keeps only so many, and forgets machines that are gone. An audit must state them all,
// so it finds them in the numbers of the records.
const notesSchema = `
CREATE TABLE followups (call INTEGER PRIMARY KEY, followup BLOB NOT NULL, reason TEXT NOT NULL);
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

// notes is a temporary database with what later entries say about calls, and with the numbers of records.
type notes struct {
	db *sql.DB
	tx *sql.Tx // never committed, because nothing outlives the report

	// These run for each call. Compiling them each time would cost more than running them.
	insertFollowup, selectFollowup *sql.Stmt

	erased *entry.ErasureSet
}

func openNotes(ctx context.Context, path string) (*notes, error) {
	if _, err := sqlindex.Create(path); err != nil {
		return nil, err
	}
	db, err := sqlindex.Open(path)
	if err != nil {
		return nil, err
	}

	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("create %s: %w", path, err), db.Close())
	}

	opened := &notes{db: db, tx: tx, erased: entry.NewErasureSet(nil)}
	if err := opened.prepare(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("create %s: %w", path, err), opened.close())
	}
	return opened, nil
}

// prepare creates the tables and the statements. The end of the transaction closes those.
func (n *notes) prepare(ctx context.Context) error {
	_, err := n.tx.ExecContext(ctx, notesSchema)
	if err == nil {
		n.insertFollowup, err = n.tx.PrepareContext(ctx, `INSERT OR REPLACE INTO followups VALUES (?, ?, ?)`)
	}
	if err == nil {
		n.selectFollowup, err = n.tx.PrepareContext(ctx, `SELECT followup, reason FROM followups WHERE call = ?`)
	}
	return err
}

func (n *notes) close() error {
	_ = n.tx.Rollback() // the end of its context may have done that
	return n.db.Close()
}

// add notes the next entry.
func (n *notes) add(ctx context.Context, recorded *entry.Entry, source *audit.Attachments) error {
	if err := addRecord(ctx, n.tx, recorded); err != nil {
		return err
	}
	if erasure, erases := recorded.Erasure(); erases {
		n.erased.Add(&erasure)
	}
	return n.addFollowup(ctx, recorded, source)
}

// addFollowup also keeps the reason or the output, because the source's attachments can only be read in order.
func (n *notes) addFollowup(ctx context.Context, recorded *entry.Entry, source *audit.Attachments) error {
	followup := calls.FollowupOrSignatureOf(recorded)
	if followup == nil {
		return nil
	}

	if followup.State != "" {
		earlier, err := n.followupOf(ctx, followup.Call)
		if followup = followup.After(earlier); err != nil || followup == earlier {
			return err
		}
	}

	reason := ""
	if followup.ReasonSum != nil || followup.OutputSum != nil {
		attached, err := source.Of(ctx, recorded)
		if err != nil {
			return err
		}
		reason = (&calls.Ref{Sum: followup.ReasonSum}).FindText(attached)
		followup.Output = (&calls.Ref{Sum: followup.OutputSum}).FindText(attached)
	}

	text, err := json.Marshal(followup)
	if err == nil {
		_, err = n.insertFollowup.ExecContext(ctx, followup.Call, text, reason)
	}
	return err
}

// complete adds its followup to a row, as the call stands at a time.
func (n *notes) complete(ctx context.Context, row *calls.Row, now time.Time) error {
	followup, err := n.followupOf(ctx, row.Awaits)
	row.Complete(followup, now)
	return err
}

// followupOf returns nil if a call has none.
func (n *notes) followupOf(ctx context.Context, call int64) (followup *calls.Followup, _ error) {
	var text []byte
	var reason string
	err := n.selectFollowup.QueryRowContext(ctx, call).Scan(&text, &reason)
	if errors.Is(err, sql.ErrNoRows) {
		return followup, nil
	}

	if err == nil {
		followup = &calls.Followup{}
		err = json.Unmarshal(text, followup)
		followup.Reason = cmp.Or(followup.Reason, reason)
	}
	return followup, err
}

// attachmentReader returns a function that reads a row's attachments. attached holds those of the row's own entry.
func (n *notes) attachmentReader(row *calls.Row, attached []attachment.Attachment) calls.ReadFunc {
	return func(ref *calls.Ref) (text string, isErased bool, err error) {
		switch {
		case ref.IsErasedBy(n.erased):
			return "", true, nil
		case ref.Entry == row.Decided:
			return row.Reason, false, nil // from [notes.complete]
		case ref.Entry == row.ResultEntry:
			return row.Output, false, nil // likewise
		default:
			return ref.FindText(attached), false, nil
		}
	}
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

func (n *notes) findGaps(ctx context.Context, coverage *Coverage) (err error) {
	rows, err := n.tx.QueryContext(ctx, selectGaps, coverage.FirstEntry > 0, ListedMax)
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
