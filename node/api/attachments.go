package api

import (
	"context"
	"encoding/hex"
	"fmt"
	"net/http"
	"regexp"
	"strings"

	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/wire"
)

var digestsPattern = regexp.MustCompile(fmt.Sprintf(`^[0-9a-f]{64}(,[0-9a-f]{64}){0,%d}$`, wire.CountedDigestsMax-1))

func (s *Server) countAttachmentsRoute() route {
	digests := param{
		in:          inQuery,
		name:        "sha256",
		description: "Comma-separated SHA-256 digests of the attachments to count",
	}
	expected := fmt.Sprintf("up to %d comma-separated digests of 64 lowercase hex digits", wire.CountedDigestsMax)

	return get(auth.Reader, "/v1/attachments/count", "Count the attachments that an erasure would delete on this voter",
		wire.AttachmentCount{}, s.countAttachments,
		withPattern(digests, digestsPattern, expected),
		param{in: inQuery, name: "session", description: "Filter by session"},
		param{in: inQuery, name: "agent", description: "Filter by agent"},
		consistency())
}

// countAttachments handles GET /v1/attachments/count. It counts the attachments that an erasure with the given filters
// would delete on this voter.
func (s *Server) countAttachments(r *http.Request, a args) (*reply, error) {
	erasure := entry.Erasure{Session: a["session"], Agent: a["agent"]}
	for text := range strings.SplitSeq(a["sha256"], ",") {
		var sum [32]byte
		if pci.DecodeHex(sum[:], text) {
			erasure.Attachments = append(erasure.Attachments, sum)
		}
	}

	// The view is not read. Opening it makes the count as current as the requested consistency.
	return s.withViewInSlot(r.Context(), a.consistency(), func(ctx context.Context, _ view) (*reply, error) {
		// A count reads all attachments, so it needs a bulk read slot.
		select {
		case s.bulkReadSlots <- struct{}{}:
			defer func() { <-s.bulkReadSlots }()
		case <-ctx.Done():
			return nil, ctx.Err()
		}

		count, err := s.backend.CountAttachments(ctx, erasure)
		response := &wire.AttachmentCount{
			Attachments: count.Attachments,
			Bytes:       count.Bytes,
			First:       count.First,
			Last:        count.Last,
			Erased:      count.Erased,
		}
		for _, sum := range count.Unknown {
			response.Unknown = append(response.Unknown, hex.EncodeToString(sum[:]))
		}
		return jsonReply(response, err)
	})
}

// Limits of a page of attachments. JSON escaping can make an attachment six times as long.
const (
	attachmentsPageEntriesMax = 4096
	attachmentsPageBytesMax   = 1 << 20
)

// getProofAttachments handles GET /v1/proofs/{id}/attachments. It returns those of a proof's attachments that the
// sender may see.
func (s *Server) getProofAttachments(r *http.Request, a args) (*reply, error) {
	return s.withBulkReadSlot(r, a.consistency(), func(v view) (*reply, error) {
		e, err := v.proofEntry(a)
		if err != nil {
			return nil, err
		}
		isVisible, err := v.attachmentFilter(principalOf(r), e)
		if err != nil {
			return nil, err
		}

		records, _, err := s.backend.Attachments(e.Index, e.Index, attachmentsPageBytesMax)
		visible := make([]attachment.Attachment, 0, len(records))
		for i := range records {
			// A loss marker is not signed, and would make a bundle invalid.
			if attached := &records[i].Attachment; isVisible(attached) && !attached.IsLossMarker() {
				visible = append(visible, *attached)
			}
		}

		if len(visible) > 0 {
			logAttachmentAccess(r)
		}

		body := append(attachment.AppendList([]byte(`{"attachments":`), visible), "}\n"...)
		return &reply{status: http.StatusOK, media: wire.MediaJSON, body: body}, err
	})
}

// listAttachments handles GET /v1/attachments. It returns a page of the region's attachments, in the order of their
// entries.
func (s *Server) listAttachments(r *http.Request, a args) (*reply, error) {
	return s.withBulkReadSlot(r, a.consistency(), func(v view) (*reply, error) {
		page := &wire.EntryAttachments{Attachments: []wire.EntryAttachment{}}
		from := a.number(fromParam, 0)
		if from >= v.size {
			return jsonReply(page, nil)
		}

		records, next, err := s.backend.Attachments(from, min(from+attachmentsPageEntriesMax, v.size)-1,
			attachmentsPageBytesMax)
		for i := range records {
			r := &records[i]
			page.Attachments = append(page.Attachments, wire.EntryAttachment{
				Index:   r.Entry,
				Salt:    hex.EncodeToString(r.Attachment.Salt[:]),
				Text:    r.Attachment.Text,
				Expired: r.IsExpiryMarker(),
			})
		}

		if next < v.size {
			page.Next = &next
		}
		if len(records) > 0 {
			logAttachmentAccess(r, "first", records[0].Entry, "last", records[len(records)-1].Entry)
		}
		return jsonReply(page, err)
	})
}
