package audit

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/wire"
)

// AttachmentSource is a [Source] that also serves attachments. [client.Client] implements it.
type AttachmentSource interface {
	EntryAttachments(ctx context.Context, from int64, token string) (*wire.EntryAttachments, error)
}

// Attachments reads entry attachments from an untrusted source. It buffers one page at a time.
type Attachments struct {
	source AttachmentSource // nil if the source has none
	token  string

	page     []wire.EntryAttachment // read, but not used yet
	end      int64                  // first entry that the page does not cover
	isServed bool                   // the source has served the page, instead of refusing it
}

// NewAttachments returns a reader for the attachments of a source. The token is the same as in [Config].
func NewAttachments(source Source, token string) *Attachments {
	withAttachments, _ := source.(AttachmentSource)
	return &Attachments{source: withAttachments, token: token}
}

// Of returns the source's attachments for entry, limited to those whose digests are signed by the entry's proof, and
// the [attachment.LossMarker]. Entries must be requested in order.
func (a *Attachments) Of(ctx context.Context, entry *entry.Entry) (attachments []attachment.Attachment, err error) {
	if a.source == nil || entry.Envelope == nil {
		return nil, nil
	}
	signed := attachment.DigestsIn(entry.Envelope.Payload.Data)
	if len(signed) == 0 {
		return nil, nil
	}
	signed = append(signed, attachment.Digest{SHA256: new(attachment.LossMarker()).Sum()})

	if entry.Index >= a.end {
		if err := a.readPage(ctx, entry.Index); err != nil {
			return nil, fmt.Errorf("read attachments of entry %d: %w", entry.Index, err)
		}
	}

	for len(a.page) > 0 && a.page[0].Index <= entry.Index {
		listed := a.page[0]
		a.page = a.page[1:]

		candidate := attachment.Attachment{Text: listed.Text}
		if listed.Index != entry.Index || !pci.DecodeHex(candidate.Salt[:], listed.Salt) {
			continue
		}

		// The source is untrusted, so accept only what the proof has signed, and each digest only once.
		sum := candidate.Remember()
		if at := slices.IndexFunc(signed, func(d attachment.Digest) bool { return d.SHA256 == sum }); at >= 0 {
			attachments = append(attachments, candidate)
			signed = slices.Delete(signed, at, at+1)
		}
	}
	return attachments, nil
}

// readPage buffers the page of attachments that starts at entry from. If the source refuses to serve it, the page is
// empty and there is no error, because the callers report each attachment that they lack.
func (a *Attachments) readPage(ctx context.Context, from int64) error {
	const prunedSkip = 256

	// Unless the response says where the next page starts, no further page is requested.
	a.page = nil
	a.end = math.MaxInt64
	a.isServed = false

	page, err := a.source.EntryAttachments(ctx, from, a.token)
	problem, responded := errors.AsType[*wire.Problem](err)
	switch {
	case errors.Is(err, merkle.ErrPruned):
		// Later entries may not be pruned, so try again further on.
		a.end = from + prunedSkip
		return nil
	case responded && problem.Status < http.StatusInternalServerError && !problem.Temporary():
		return nil // the auditor may read only entries
	case responded && problem.Type == wire.TypeNoAttachments:
		return nil
	case err != nil:
		return err
	}

	a.page = page.Attachments
	a.isServed = true
	if page.Next != nil {
		a.end = *page.Next
	}
	return nil
}
