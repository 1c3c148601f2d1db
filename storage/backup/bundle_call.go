package backup

import (
	"bytes"
	"context"
	"fmt"
	"math"

	"filippo.io/torchwood"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
)

// addCall adds the constitution, the approval and the result of a bundle's call, as far as the backup of size
// entries has them. A backup has no state with which to prove that a call has no result.
func (d Dir) addCall(
	ctx context.Context, bundle *certificate.Bundle, doc *federation.Document, tiles *audit.Tiles, size int64,
) error {
	recorded, err := audit.ParseEntry(bundle.Entry.Data)
	if err != nil {
		return err
	}
	start, err := d.Start()
	if err != nil {
		return err
	}

	if recorded.IsCall() {
		bundle.EnsureDocument(doc)
		bundle.AddConstitution(recorded, d.findPolicy(ctx, doc, recorded.Envelope.Payload.PolicyHash))
	}
	if grant := recorded.Grant(); grant != 0 && grant >= start.First {
		if bundle.Approval, err = includeWithProof(tiles, grant); err != nil {
			return err
		}
	}
	if !recorded.AwaitsResult() {
		return nil
	}

	end, found, err := findCallEnd(tiles, recorded, size)
	if found {
		bundle.Result, err = includeWithProof(tiles, end)
	}
	return err
}

// findPolicy returns doc or the latest of its predecessors whose constitution has the given hash. If the backup has
// none, it returns another document.
func (d Dir) findPolicy(ctx context.Context, doc *federation.Document, hash string) *federation.Document {
	for doc.PolicyHash() != hash && doc.Version > 1 {
		text, _ := d.DocumentText(ctx, fmt.Sprintf("%x", doc.Previous)) // a backup may begin after it
		previous, err := federation.Parse(text)
		if err != nil || previous.Digest() != doc.Previous {
			break
		}
		doc = previous
	}
	return doc
}

// includeWithProof returns an entry with its inclusion proof.
func includeWithProof(tiles *audit.Tiles, index int64) (*certificate.Included, error) {
	_, entries, err := tiles.Entries(index / torchwood.TileWidth)
	if err != nil {
		return nil, err
	}

	path, err := tiles.InclusionPath(index)
	return &certificate.Included{Data: entries[index%torchwood.TileWidth], Index: index, Path: path}, err
}

// findCallEnd returns the index of the entry that [entry.Entry.Ends] a call.
func findCallEnd(tiles *audit.Tiles, call *entry.Entry, size int64) (index int64, found bool, _ error) {
	head := []byte(call.Outcome.Head)
	for number := call.Index / torchwood.TileWidth; number*torchwood.TileWidth < size; number++ {
		_, rawEntries, err := tiles.Entries(number)
		if err != nil {
			return 0, false, err
		}

		for _, raw := range rawEntries {
			if !bytes.Contains(raw, head) {
				continue
			}
			candidate, err := audit.ParseEntry(raw)
			if err != nil {
				return 0, false, err
			}
			if candidate.Ends(call) {
				return candidate.Index, true, nil
			}
		}
	}
	return 0, false, nil
}

// Attachments returns the attachments of an entry. It is a [certificate.AttachmentsFunc].
func (d Dir) Attachments(index int64) ([]attachment.Attachment, error) {
	// A file that was restored from an older copy may have texts that are erased.
	erasures, err := d.erasuresSince(context.Background(), index)
	if err != nil {
		return nil, fmt.Errorf("%w, because a later entry may have erased them: %s",
			certificate.ErrLeftOut, err.Error())
	}

	records, _, err := d.readAttachments(erasures, index, index, math.MaxInt32)
	if err != nil {
		return nil, fmt.Errorf("read the attachments of entry %d: %w: %s", index, err, d.repairAdvice())
	}

	var attachments []attachment.Attachment
	for i := range records {
		if !records[i].Attachment.IsLossMarker() {
			attachments = append(attachments, records[i].Attachment)
		}
	}
	return attachments, nil
}

// readAttachments is [attachmentstore.Store.ReadRange] for the backup. erasures is nil if they are unknown.
func (d Dir) readAttachments(
	erasures []entry.Erasure, first, last, bytesMax int64,
) (_ []attachmentstore.Record, next int64, _ error) {
	store, err := attachmentstore.ReadBackup(d.AttachmentDir())
	if err != nil {
		return nil, 0, err
	}

	store.Forbid(erasures)
	if erasures == nil {
		store.AssumeErased()
	}
	return store.ReadRange(first, last, bytesMax)
}
