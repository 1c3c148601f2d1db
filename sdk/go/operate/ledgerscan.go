package operate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// ledgerScan takes the place of the call index on a pruned node. The index has no pruned calls, but the node still
// serves their entries and attachments from its archive. The scan trusts the node, as a search of the index does.
type ledgerScan struct {
	region   *client.Client
	progress func(done, total int64) // may be nil
	first    int64                   // the node has pruned the entries before it
	size     int64

	oldest entry.Entry       // the last one that was read; its index is 0 unless the node lacks earlier ones
	erased *entry.ErasureSet // of the entries that were read

	// The tile that is being read, and its attachments by entry. Those are nil until one is needed.
	tileStart, tileEnd int64
	attachments        map[int64][]attachment.Attachment
}

// newLedgerScan prepares a scan of size entries, of which those before first are pruned.
func (f CopyFinder) newLedgerScan(first, size int64) *ledgerScan {
	erased := entry.NewErasureSet(nil)
	return &ledgerScan{region: f.Region, progress: f.Progress, first: first, size: size, erased: erased}
}

// isPrunedIndex reports whether a call's name is the index of a pruned entry. No index has leading zeros.
func (l *ledgerScan) isPrunedIndex(name string) bool {
	index, err := strconv.ParseInt(name, 10, 64)
	return err == nil && strconv.FormatInt(index, 10) == name && index < l.first
}

// visitEntries visits each entry that the node serves, with its row if it is a call. It goes backward, so that it has
// seen the result or the decision of a call before the call itself.
func (l *ledgerScan) visitEntries(ctx context.Context, visit func(*entry.Entry, *calls.Row) error) error {
	followups := map[int64]*calls.Followup{}
	for l.tileEnd = l.size; l.tileEnd > 0; l.tileEnd = l.tileStart {
		l.tileStart = (l.tileEnd - 1) / torchwood.TileWidth * torchwood.TileWidth
		l.attachments = nil
		entries, err := l.readTile(ctx)

		// The earlier entries are in no archive. One that is only unreadable causes a different error.
		if errors.Is(err, merkle.ErrPruned) {
			return nil
		}
		if err != nil {
			return err
		}

		for _, recorded := range slices.Backward(entries) {
			l.oldest = *recorded
			if erasure, erases := recorded.Erasure(); erases {
				l.erased.Add(&erasure)
			}
			if err := visit(recorded, l.buildRow(recorded, followups)); err != nil {
				return err
			}
		}

		if l.progress != nil {
			l.progress(l.size-l.tileStart, l.size)
		}
	}
	return nil
}

// readTile returns the entries from l.tileStart up to l.tileEnd.
func (l *ledgerScan) readTile(ctx context.Context) ([]*entry.Entry, error) {
	width := int(l.tileEnd - l.tileStart)
	tile := tlog.Tile{H: torchwood.TileHeight, L: -1, N: l.tileStart / torchwood.TileWidth, W: width}
	data, err := l.region.Tile(ctx, tile, "")
	if err != nil {
		return nil, err
	}

	entries := make([]*entry.Entry, tile.W)
	for i := range entries {
		var text []byte
		text, data, err = torchwood.ReadTileEntry(data)
		if err == nil {
			entries[i], err = entry.Parse(text)
		}
		if err != nil {
			return nil, fmt.Errorf("read entry %d: %w", l.tileStart+int64(i), err)
		}
	}
	return entries, nil
}

// buildRow returns the row of an entry without its attachments, or nil if it is not a call. followups has what the
// later entries say about calls, and buildRow updates it.
func (l *ledgerScan) buildRow(recorded *entry.Entry, followups map[int64]*calls.Followup) *calls.Row {
	if followup := calls.FollowupOf(recorded); followup != nil {
		if later := followups[followup.Call]; later == nil || !later.Overrides() {
			followups[followup.Call] = followup
		}
	}

	row := calls.Of(recorded)
	if row == nil {
		return nil
	}

	row.Complete(followups[row.Awaits], time.Now())
	delete(followups, recorded.Index)
	return row
}

// attachmentReader returns the reader for the attachments of the entry that is being visited.
func (l *ledgerScan) attachmentReader(ctx context.Context) calls.ReadFunc {
	return func(ref *calls.Ref) (text string, isErased bool, err error) {
		if ref.IsErasedBy(l.erased) {
			return "", true, nil
		}
		if l.attachments == nil {
			err = l.loadAttachments(ctx)
		}
		return ref.FindText(l.attachments[ref.Entry]), false, err
	}
}

// loadAttachments fetches the attachments of the current tile's entries.
func (l *ledgerScan) loadAttachments(ctx context.Context) error {
	l.attachments = map[int64][]attachment.Attachment{}
	for from := &l.tileStart; from != nil && *from < l.tileEnd; {
		page, err := l.region.EntryAttachments(ctx, *from, "")
		if err != nil {
			return err
		}

		for _, listed := range page.Attachments {
			attached := attachment.Attachment{Text: listed.Text}
			if pci.DecodeHex(attached.Salt[:], listed.Salt) {
				l.attachments[listed.Index] = append(l.attachments[listed.Index], attached)
			}
		}
		from = page.Next
	}
	return nil
}

// readCall returns the call of the row that is being visited, with its arguments, conversation and idempotency key.
func (l *ledgerScan) readCall(ctx context.Context, row *calls.Row) (*wire.Call, error) {
	return &row.Call, row.ReadAttachments(l.attachmentReader(ctx))
}
