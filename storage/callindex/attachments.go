package callindex

import (
	"context"
	"encoding/hex"
	"errors"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/calls"
)

// erased has what the ledger's erasures name, so that a node without attachments can say that they were erased too.
const erasureSchema = `
CREATE TABLE erased (
	kind TEXT, name TEXT,   -- a SHA-256, a session or an agent
	entry INTEGER NOT NULL, -- of the latest erasure
	PRIMARY KEY (kind, name)
) WITHOUT ROWID;
`

// Attachments returns the attachments of a ledger entry. It fails if it cannot tell, as on a read replica.
type Attachments func(entry int64) ([]attachment.Attachment, error)

// UseAttachments sets the source of the arguments, descriptions and reasons of calls.
func (x *Index) UseAttachments(source Attachments) { x.attachments.Store(&source) }

// addErasure notes what an accepted attachment.erase names.
func (w *Writer) addErasure(entry *entry.Entry) {
	erasure, _ := entry.Erasure()
	add := func(kind, name string) {
		if name != "" {
			w.exec(`INSERT OR REPLACE INTO erased VALUES (?, ?, ?)`, kind, name, entry.Index)
		}
	}

	add("session", erasure.Session)
	add("agent", erasure.Agent)
	for _, sum := range erasure.Attachments {
		add("sha256", hex.EncodeToString(sum[:]))
	}
}

// isErased follows [entry.Erasure]: an erasure covers only earlier entries.
const isErased = `SELECT EXISTS (SELECT 1 FROM erased WHERE kind = 'sha256' AND name = ?1 AND entry > ?4)
	OR EXISTS (SELECT 1 FROM erased WHERE kind = 'session' AND name = ?2 AND entry > ?4)
	OR EXISTS (SELECT 1 FROM erased WHERE kind = 'agent' AND name = ?3 AND entry > ?4)`

// attachmentReader returns the reader of this node's attachments.
func (x *Index) attachmentReader(ctx context.Context) calls.ReadFunc {
	return func(ref *calls.Ref) (text string, erased bool, err error) {
		// This comes first, because a voter overwrites an attachment a moment after the erasure is committed.
		err = x.queryValue(ctx, &erased, isErased, hex.EncodeToString(ref.Sum), ref.Session, ref.Agent, ref.Entry)
		if err != nil || erased {
			return "", erased, err
		}

		source := x.attachments.Load()
		if source == nil {
			return "", false, nil
		}

		// Damage must fail the read. Otherwise a search, such as that for the copies to erase, would silently miss this
		// call. After any other error, the call is still listed, and says what it lacks.
		attachments, err := (*source)(ref.Entry)
		if errors.Is(err, attachmentstore.ErrDamaged) {
			return "", false, err
		}
		return ref.FindText(attachments), false, nil
	}
}
