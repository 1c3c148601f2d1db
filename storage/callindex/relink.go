package callindex

import (
	"fmt"
	"strings"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/attachment"
)

// In 0.1.0, a call of the machine's log did not take its context and its result from its entry.

// cursorRelinked is "after " and the last record that has them, or "" once all do.
const cursorRelinked = "relinked"

const beginRelinking = `INSERT OR REPLACE INTO places SELECT '` + cursorRelinked + `', 'after '
	WHERE (` + hasLoggedCalls + `);`

// relink gives some more calls the attachments of their entries, and reports whether others may lack them.
func (w *Writer) relink(view *fsm.View, size int64) (more bool, _ error) {
	after, isDue := strings.CutPrefix(w.Cursor(cursorRelinked), "after ")
	if !isDue {
		return false, w.err
	}
	first, err := view.Ledger().First()
	if err != nil {
		return false, err
	}

	const next = `SELECT record FROM calls WHERE record > ? ORDER BY record LIMIT 1`
	for range entriesAtATime {
		if !w.queryValue(&after, next, after) {
			return false, w.SetCursor(cursorRelinked, "")
		}

		row := w.FindRecord(after)
		if row == nil || row.Entry == nil || *row.Entry < first || *row.Entry >= size {
			continue
		}
		if err := w.relinkRow(view, row); err != nil {
			return false, err
		}
	}
	return true, w.SetCursor(cursorRelinked, "after "+after)
}

func (w *Writer) relinkRow(view *fsm.View, row *Row) error {
	recorded, err := view.Entry(*row.Entry)
	if err != nil || recorded.Envelope == nil || fmt.Sprintf("%x", recorded.Envelope.Digest()) != row.Digest {
		return err
	}

	sumOf := func(name string) []byte {
		if digest, isAttached := attachment.ParseDigest(recorded.Envelope.Payload.Data.At("meta", name)); isAttached {
			return digest.SHA256[:]
		}
		return nil
	}
	conversation, output := sumOf("conversation"), sumOf("output")
	if conversation == nil && output == nil {
		return nil
	}
	return w.changeWithoutExport(row, func(r *Row) { r.ConversationSum, r.OutputSum = conversation, output })
}
