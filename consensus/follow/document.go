package follow

import (
	"bytes"
	"fmt"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/federation"
)

// An entry that activates a federation document contains only its digest, so the document is sent before the entry.
// It is sent in parts, because it can be four times as long as other frames.

const documentPartBytes = 64 << 10

// checkDocument checks that the part in a document frame lies within a document of permitted size.
func (f *frame) checkDocument() error {
	end := f.DocumentFrom + int64(len(f.Document))
	if f.DocumentSize > federation.DocumentBytesMax || f.DocumentFrom < 0 || end > f.DocumentSize {
		return fmt.Errorf("%w: %d bytes at offset %d of a federation document of %d bytes (limit %d)", ErrMalformed,
			len(f.Document), f.DocumentFrom, f.DocumentSize, federation.DocumentBytesMax)
	}
	return nil
}

// nextDocumentPart makes sure that the follower gets each federation document before the entry that needs it, because
// that entry contains only the document's digest.
//
// If the next entry at pos needs a document that the follower doesn't have completely, it puts the next part into f,
// advances pos, and returns true. Otherwise, it lowers *entriesEnd, the exclusive end of the entries to send next, so
// that they stop before any later entry that needs a document.
func nextDocumentPart(v *fsm.View, f *frame, pos *streamPosition, entriesEnd *int64) (filled bool, err error) {
	// Find the first entry from pos on that needs a document.
	index, digest, found, err := v.Documents().NextReference(pos.nextEntry)
	if err == nil && found && index == pos.nextEntry {
		// data stays empty if the follower has this document already.
		var data []byte
		if !bytes.Equal(digest[:], pos.followerDocument) {
			if data, err = v.Documents().Text(digest); err != nil {
				return false, err
			}
		}

		if pos.documentOffset < int64(len(data)) {
			f.Kind = frameDocument
			f.DocumentFrom = pos.documentOffset
			f.DocumentSize = int64(len(data))
			f.Document = data[pos.documentOffset:min(int64(len(data)), pos.documentOffset+documentPartBytes)]
			pos.documentOffset += int64(len(f.Document))
			return true, nil
		}

		// The follower has the whole document, so look for the next entry that needs one.
		index, _, found, err = v.Documents().NextReference(pos.nextEntry + 1)
	}

	if err == nil && found {
		*entriesEnd = min(*entriesEnd, index)
	}
	return false, err
}

// incomingDocument is a federation document that the current stream is delivering in parts.
type incomingDocument struct {
	data     []byte // received so far
	complete bool   // all parts have arrived, and the document was passed to the replica
}

// receiveDocumentPart appends the part in a document frame to the incoming document, and passes the document to the
// replica once it is complete.
func (f *Follower) receiveDocumentPart(fr *frame) error {
	doc := &f.document

	// Parts must be consecutive, and a complete document must be followed by its entry, not by another document.
	if doc.complete || fr.DocumentFrom != int64(len(doc.data)) {
		return outOfOrder("federation document chunk at offset %d after receiving %d bytes (complete: %v)",
			fr.DocumentFrom, len(doc.data), doc.complete)
	}

	doc.data = append(doc.data, fr.Document...)
	if int64(len(doc.data)) < fr.DocumentSize {
		return nil
	}
	if err := f.cfg.Replica.OfferDocument(doc.data); err != nil {
		return fmt.Errorf("%w: store federation document: %w", ErrReplica, err)
	}

	*doc = incomingDocument{complete: true}
	return nil
}

// checkDocumentSequence is called for every frame. It returns a fault if a frame of another kind interrupts the parts
// of a federation document. After a complete document, such a frame resets the state, so that the next document may
// begin.
func (f *Follower) checkDocumentSequence(fr *frame) error {
	if fr.Kind == frameDocument {
		return nil
	}
	if len(f.document.data) > 0 {
		return outOfOrder("got a frame of kind %d, expected the rest of the federation document", fr.Kind)
	}
	f.document = incomingDocument{}
	return nil
}
