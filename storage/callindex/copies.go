package callindex

import (
	"cmp"
	"context"
	"slices"

	"github.com/bizra/bizra/sdk/wire"
)

// Each attempt of a call has its own copy of the arguments, and a request for approval has another. An erasure may name
// only some of them, so a call reads "erased" only if none is left.

// retried has the attachments of refused steps that get no row, until their sender signs the call's next step.
const retriedSchema = `
CREATE TABLE retried (
	agent TEXT, line TEXT, -- see retryKey
	entry INTEGER, sum BLOB, session TEXT NOT NULL,
	PRIMARY KEY (agent, line, entry, sum)
) WITHOUT ROWID;
`

// retryKey returns what a refused step shares with its repetition: its [LineKey]. The SDKs' clients have no log, but
// they sign the step again as the next call of its session.
func retryKey(line, session string) string { return cmp.Or(line, "session "+session) }

// addRetried notes the attachments with the arguments of a refused step that gets no row.
func (w *Writer) addRetried(entry *parsedEntry) {
	line := retryKey(LineKey(entry.meta.At, entry.meta.Log.ID), entry.keys.Session)
	for _, field := range []string{"input", "request"} {
		if _, sum := textOrSum(entry.at(field)); sum != nil {
			w.exec(`INSERT OR IGNORE INTO retried VALUES (?, ?, ?, ?, ?)`,
				entry.keys.AgentID, line, entry.Index, sum, entry.keys.Session)
		}
	}
}

// takeRetried moves the attachments of a call's refused steps to its row. A machine retries a step only a few times,
// so only a dishonest one reaches the limit, which keeps it from inflating its row.
func (w *Writer) takeRetried(row *Row) {
	if row.argumentsRef() == nil {
		return
	}

	line := retryKey(row.Line, row.Session)
	const first = `SELECT entry, sum, session FROM retried WHERE agent = ? AND line = ? LIMIT 1`
	for range attemptsMax {
		ref := attachmentRef{Agent: row.AgentID}
		if !w.row([]any{&ref.Entry, &ref.Sum, &ref.Session}, first, row.AgentID, line) {
			return
		}

		w.exec(`DELETE FROM retried WHERE agent = ? AND line = ? AND entry = ? AND sum = ?`,
			row.AgentID, line, ref.Entry, ref.Sum)
		row.Copies = append(row.Copies, ref)
	}
}

// findCopies changes a call whose arguments are erased to [wire.ArgumentsPartlyErased] if an entry still has a copy.
func (x *Index) findCopies(ctx context.Context, row *Row) error {
	if row.ArgumentsState != wire.ArgumentsErased {
		return nil
	}

	// Unlike [wire.Call.Entries], this takes all attempts, because the oldest has a copy too.
	attempts, err := x.rows(ctx, `FROM calls c WHERE thread = ? AND NOT `+isListed, row.Thread)
	if err != nil {
		return err
	}
	attempts = append(attempts, *row)

	var entries []int64
	for i := range attempts {
		found, err := x.entriesWithCopy(ctx, &attempts[i])
		if err != nil {
			return err
		}
		entries = append(entries, found...)
	}

	if len(entries) > 0 {
		slices.Sort(entries)
		row.CopyEntries = slices.Compact(entries)
		row.ArgumentsState = wire.ArgumentsPartlyErased
	}
	return nil
}

// entriesWithCopy returns the entries of an attempt that still have its arguments. A node without attachments returns
// all that no erasure covers.
func (x *Index) entriesWithCopy(ctx context.Context, attempt *Row) (entries []int64, err error) {
	refs := []*attachmentRef{attempt.ownRef(attempt.InputSum), attempt.RequestText}
	for i := range attempt.Copies {
		refs = append(refs, &attempt.Copies[i])
	}

	for _, ref := range refs {
		if ref == nil {
			continue
		}

		text, state, err := x.readAttachment(ctx, ref)
		if err != nil {
			return nil, err
		}
		if text != "" || state == wire.ArgumentsUnavailable {
			entries = append(entries, ref.Entry)
		}
	}
	return entries, nil
}
