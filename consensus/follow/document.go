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

func (f *frame) checkDocument() error {
	end := f.DocumentFrom + int64(len(f.Document))
	if f.DocumentSize > federation.DocumentBytesMax || f.DocumentFrom < 0 || end > f.DocumentSize {
		return fmt.Errorf("%w: %d bytes at offset %d of a federation document of %d bytes (limit %d)", ErrMalformed,
			len(f.Document), f.DocumentFrom, f.DocumentSize, federation.DocumentBytesMax)
	}
	return nil
}

// documentDue puts the next part of a document into f if the entry at pos needs one that the follower doesn't have. If
// a later entry needs a document, it sets to, the end of the next entries, before that entry.
func documentDue(v *fsm.View, f *frame, pos *position, to *int64) (due bool, err error) {
	index, digest, found, err := v.Documents().Next(pos.next)
	if err == nil && found && index == pos.next {
		var data []byte
		if !bytes.Equal(digest[:], pos.holds) {
			if data, err = v.Documents().Text(digest); err != nil {
				return false, err
			}
		}

		if pos.document < int64(len(data)) {
			f.Kind = frameDocument
			f.DocumentFrom = pos.document
			f.DocumentSize = int64(len(data))
			f.Document = data[pos.document:min(int64(len(data)), pos.document+documentPartBytes)]
			pos.document += int64(len(f.Document))
			return true, nil
		}

		index, _, found, err = v.Documents().Next(pos.next + 1)
	}

	if err == nil && found {
		*to = min(*to, index)
	}
	return false, err
}

type incoming struct {
	text  []byte // received so far
	whole bool   // it is complete and was passed to the replica
}

func (f *Follower) takeDocument(fr *frame) error {
	in := &f.document
	if in.whole || fr.DocumentFrom != int64(len(in.text)) {
		return outOfOrder("federation document chunk at offset %d after receiving %d bytes (complete: %v)",
			fr.DocumentFrom, len(in.text), in.whole)
	}

	in.text = append(in.text, fr.Document...)
	if int64(len(in.text)) < fr.DocumentSize {
		return nil
	}
	if err := f.cfg.Replica.OfferDocument(in.text); err != nil {
		return fmt.Errorf("%w: store federation document: %w", ErrReplica, err)
	}

	*in = incoming{whole: true}
	return nil
}

func (f *Follower) expectDocument(fr *frame) error {
	if fr.Kind == frameDocument {
		return nil
	}
	if len(f.document.text) > 0 {
		return outOfOrder("got a frame of kind %d, expected the rest of the federation document", fr.Kind)
	}
	f.document = incoming{}
	return nil
}
