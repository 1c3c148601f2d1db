package callindex

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"sync"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
)

// erased has what the ledger's erasures name, so that a node without attachments can say that they were erased too.
const erasureSchema = `
CREATE TABLE erased (
	kind TEXT, name TEXT,   -- a SHA-256, a session or an agent
	entry INTEGER NOT NULL, -- of the latest erasure
	PRIMARY KEY (kind, name)
) WITHOUT ROWID;
`

// Attachments are the attachments of a node.
type Attachments struct {
	// Of returns those of a ledger entry. It fails if it cannot tell, as on a read replica.
	Of func(entry int64) ([]attachment.Attachment, error)
	// Scan implements [attachmentstore.Store.Scan]. What it omits is read with Of. It may be nil.
	Scan func(keys []attachmentstore.Key, visit attachmentstore.ScanFunc) error
}

// ErrExpired is the error of [Attachments.Of] if the attachments have expired, and no archive has them.
var ErrExpired = errors.New("the attachments have expired")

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

// readAttachments adds the fields that are in attachments to rows.
func (x *Index) readAttachments(ctx context.Context, rows ...*Row) error {
	read := x.attachmentReader(ctx, x.readTexts(rows))
	for _, row := range rows {
		if err := row.ReadAttachments(read); err != nil {
			return err
		}
		row.maskLocalArguments()

		if row.ArgumentsState == wire.ArgumentsUnavailable && x.hasExpired(row) {
			row.ArgumentsState = wire.ArgumentsExpired
		}
	}
	return nil
}

// hasExpired reports whether a retention period is why a row with an entry lacks an attachment.
func (x *Index) hasExpired(row *Row) bool {
	source := x.attachments.Load()
	if source == nil || row.Entry == nil {
		return false
	}

	_, err := source.Of(*row.Entry)
	return errors.Is(err, ErrExpired)
}

// readTexts reads the attachments of rows in one scan, and returns most of them by their SHA-256.
func (x *Index) readTexts(rows []*Row) map[string]string {
	const bytesMax = 4 << 20

	var keys []attachmentstore.Key
	noteKey := func(ref *calls.Ref) (string, bool, error) {
		keys = append(keys, attachmentstore.KeyOf(ref.Entry, ref.Sum))
		return "", false, nil
	}
	for _, row := range rows {
		copied := row.Row
		_ = copied.ReadAttachments(noteKey) // only its reader could fail
	}

	texts := make(map[string]string, len(keys))
	size := 0
	x.scanAttachments(keys, func(_ int, sum [sha256.Size]byte, text []byte) {
		if size += len(text); size <= bytesMax {
			texts[string(sum[:])] = string(text)
		}
	})
	return texts
}

// scanAttachments ignores errors, because whatever it omits is then read by itself.
func (x *Index) scanAttachments(keys []attachmentstore.Key, visit attachmentstore.ScanFunc) {
	if source := x.attachments.Load(); source != nil && source.Scan != nil && len(keys) > 0 {
		_ = source.Scan(keys, visit)
	}
}

// attachmentReader returns a reader of this node's attachments for one batch. known is from [Index.readTexts].
func (x *Index) attachmentReader(ctx context.Context, known map[string]string) calls.ReadFunc {
	lastErasure := sync.OnceValues(func() (entry int64, err error) {
		err = x.queryValue(ctx, &entry, `SELECT coalesce(max(entry), 0) FROM erased`)
		return entry, err
	})

	return func(ref *calls.Ref) (text string, erased bool, err error) {
		// This comes first, because a voter overwrites an attachment a moment after the erasure is committed.
		last, err := lastErasure()
		if err == nil && last > ref.Entry {
			err = x.queryValue(ctx, &erased, isErased, hex.EncodeToString(ref.Sum), ref.Session, ref.Agent, ref.Entry)
		}
		if err != nil || erased {
			return "", erased, err
		}

		source := x.attachments.Load()
		if text := known[string(ref.Sum)]; text != "" || source == nil {
			return text, false, nil
		}

		// Damage must fail the read. Otherwise a search, such as that for the copies to erase, would silently miss this
		// call. After any other error, the call is still listed, and says what it lacks.
		attachments, err := source.Of(ref.Entry)
		if errors.Is(err, attachmentstore.ErrDamaged) {
			return "", false, err
		}
		return ref.FindText(attachments), false, nil
	}
}
