package backup

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
)

// Limits of the attachments that are compared at a time.
const (
	comparedEntriesMax = 16 << 10
	comparedBytesMax   = 8 << 20
)

// AttachmentReader reads a voter's attachments, as [attachmentstore.Store.ReadRange] does.
type AttachmentReader func(first, last, bytesMax int64) (records []attachmentstore.Record, next int64, err error)

// Covers returns how far a node may prune, because the backup has all that it takes to prove the entries from an index
// on: the entries, their hashes, documents and attachments, and a certificate of the node's ledger. It reads each of
// them.
//
// The indexes are rounded down to whole tiles. Unless reached is to, the error says why, and what to do. attachments
// is nil for a node that has none.
//
// No view is open while it reads the archive, because a slow one would keep the node from closing its state.
func (d Dir) Covers(
	ctx context.Context, state fsm.ViewOpener, attachments AttachmentReader, from, to int64,
) (reached int64, why error) {
	from = ledger.TileStart(from)
	to = ledger.TileStart(to)
	if from >= to {
		return to, nil
	}

	certified, err := d.Mounted(ctx)
	if err != nil {
		return from, err
	}
	if err := d.checkSameLedger(ctx, state, certified); err != nil {
		return from, err
	}

	// The archive may have begun with a voter that had pruned more than this one.
	start, err := d.Start()
	if err != nil {
		return from, err
	}
	if from < start.First {
		return from, fmt.Errorf("the archive is missing entries %d to %d, which this node has: run `bizra ledger "+
			"backup --out %s` with --node set to this node", from, start.First-1, format.Shell(string(d)))
	}

	reached, err = d.coversEntries(ctx, certified, from, min(to, ledger.TileStart(certified.Size)))
	if attachments != nil {
		var lacking error
		reached, lacking = d.coversAttachments(ctx, attachments, from, reached)
		err = cmp.Or(lacking, err)
	}

	switch {
	case ctx.Err() != nil:
		return reached, context.Cause(ctx)
	case errors.Is(err, attachmentstore.ErrDamaged):
		return reached, err // of the node, not of the archive
	case err != nil:
		// The ledger is sound, so the error must not say or match that it is not valid.
		if invalid, ok := errors.AsType[*audit.InvalidError](err); ok {
			err = invalid.Cause
		}
		return reached, fmt.Errorf("the archive needs repair (%s): "+
			"run `bizra ledger backup --all --out %s` against this node", err.Error(), format.Shell(string(d)))
	case reached < to:
		return reached, fmt.Errorf("the archive has only %d entries: run `bizra ledger backup --out %s`",
			certified.Size, format.Shell(string(d)))
	}
	return reached, nil
}

// Mounted returns the unverified checkpoint of an archive. If there is none, the error says what to do.
func (d Dir) Mounted(ctx context.Context) (*checkpoint.Checkpoint, error) {
	certified, err := d.newest(ctx)
	if errors.Is(err, wire.ErrNotFound) {
		err = errors.New("the archive has no completed backup")
	}
	if err != nil {
		return nil, fmt.Errorf("%w: check that it is mounted, and run `bizra ledger backup --out %s`",
			err, format.Shell(string(d)))
	}
	return certified, nil
}

// checkSameLedger checks that the backup's certificate is valid, and that its root is one of the node's ledger.
func (d Dir) checkSameLedger(ctx context.Context, state fsm.ViewOpener, certified *checkpoint.Checkpoint) error {
	root, err := fsm.Query(state, func(v *fsm.View) (merkle.Hash, error) {
		return v.Ledger().Local().Root(certified.Size)
	})
	if err != nil {
		return fmt.Errorf("this node cannot compare its ledger with the %d entries of the archive %s: %w",
			certified.Size, d, err)
	}
	if root != certified.Root {
		return fmt.Errorf("the archive %s contains a different ledger (%s): check --archive", d, certified.Origin)
	}

	doc, err1 := d.Document(ctx)
	note, err2 := d.Checkpoint(ctx)
	if err = cmp.Or(err1, err2); err == nil {
		// Anybody can sign under a document of their own.
		_, err1 = fsm.Query(state, func(v *fsm.View) ([]byte, error) { return v.Documents().Text(doc.Digest()) })
		_, err2 = certificate.NewClient(doc).Verify(note)
		err = cmp.Or(err1, err2)
	}
	if err != nil {
		return fmt.Errorf("the archive's certificate cannot be verified (%w): run `bizra ledger backup --all --out %s`",
			err, format.Shell(string(d)))
	}
	return nil
}

// coversEntries checks tiles of entries against the certified root. That reads all tiles of hashes above them too.
func (d Dir) coversEntries(ctx context.Context, certified *checkpoint.Checkpoint, from, to int64) (int64, error) {
	tiles := audit.NewTiles(ctx, d, "", tlog.Tree{N: certified.Size, Hash: certified.Root})
	for ; from < to && ctx.Err() == nil; from += torchwood.TileWidth {
		_, entries, err := tiles.Entries(from / torchwood.TileWidth)
		if err != nil {
			return from, err
		}

		for i, entry := range entries {
			if err := d.checkNamedDocument(ctx, from+int64(i), entry); err != nil {
				return from, err
			}
		}
	}
	return from, nil
}

// checkNamedDocument checks the document without which an entry cannot be replayed, if there is one.
func (d Dir) checkNamedDocument(ctx context.Context, index int64, text []byte) error {
	if !mayNameDocument(index, text) {
		return nil
	}

	entry, err := audit.ParseEntry(text)
	if err != nil {
		return err
	}
	digest, named := entry.Activates()
	if !named {
		digest, named = entry.RequiredDocument()
	}
	if !named {
		return nil
	}

	document, err := d.DocumentText(ctx, hex.EncodeToString(digest[:]))
	if err == nil && federation.DigestOf(document) != digest {
		return fmt.Errorf("federation document %x is damaged", digest)
	}
	return err
}

// coversAttachments checks that the backup has an intact copy of each attachment that the node has.
func (d Dir) coversAttachments(ctx context.Context, attachments AttachmentReader, from, to int64) (int64, error) {
	files, err := attachmentstore.NewReader(d.AttachmentDir(), nil)
	if err != nil {
		return from, err
	}

	for from < to && ctx.Err() == nil {
		copies, end, err := files.ReadRange(from, min(from+comparedEntriesMax, to)-1, comparedBytesMax)
		if err != nil {
			return ledger.TileStart(from), err
		}
		archived := map[attachmentKey]bool{}
		for i := range copies {
			archived[attachmentKey{copies[i].Entry, copies[i].Attachment.Sum()}] = true
		}

		own, next, err := attachments(from, end-1, comparedBytesMax)
		if err != nil {
			return ledger.TileStart(from), err
		}
		for i := range own {
			if entry := own[i].Entry; !archived[attachmentKey{entry, own[i].Attachment.Sum()}] {
				return ledger.TileStart(entry), fmt.Errorf("an attachment of entry %d is damaged or missing", entry)
			}
		}
		from = next
	}
	return ledger.TileStart(from), nil
}

// Archive returns the backup as the archive of a node's views, or nil if d is "".
func (d Dir) Archive() ledger.Archive {
	if d == "" {
		return nil
	}
	return archive{d}
}

type archive struct{ dir Dir }

func (a archive) Tile(t tlog.Tile) ([]byte, error) { return a.dir.tile(t) }

// PrunedAttachments returns the attachments of entries that a node has pruned, as [attachmentstore.Store.ReadRange]
// does, but at most those of one tile. It leaves out erased attachments, and those that their entry has not signed. If
// the node has no archive or cannot read it, the error is a [*ledger.PrunedError].
func (d Dir) PrunedAttachments(
	view ledger.View, erasures []entry.Erasure, first, last, bytesMax int64,
) (signed []attachmentstore.Record, next int64, _ error) {
	// The entries come first, so that an archive that is not mounted does not look like one without attachments.
	end := min(last+1, ledger.TileStart(first)+torchwood.TileWidth)
	entries, err := view.Entries(first, end, math.MaxInt)
	if err != nil {
		return nil, 0, err
	}

	files, err := attachmentstore.NewReader(d.AttachmentDir(), erasures)
	if err != nil {
		return nil, 0, err
	}
	records, next, err := files.ReadRange(first, first+int64(len(entries))-1, bytesMax)
	if err != nil {
		return nil, 0, err
	}

	for _, record := range records {
		entry, err := entry.Parse(entries[record.Entry-first])
		if err != nil {
			return nil, 0, err
		}
		if entry.SignsAttachment(record.Attachment.Sum()) {
			signed = append(signed, record)
		}
	}
	return signed, next, nil
}
