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
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/wire"
)

var digestsPattern = regexp.MustCompile(fmt.Sprintf(`^[0-9a-f]{64}(,[0-9a-f]{64}){0,%d}$`, wire.CountedDigestsMax-1))

func (s *Server) countRoute() route {
	digests := param{in: inQuery, name: "sha256", about: "Comma-separated SHA-256 digests of the attachments to count"}
	must := fmt.Sprintf("up to %d comma-separated digests of 64 lowercase hex digits", wire.CountedDigestsMax)

	return get(auth.Reader, "/v1/attachments/count", "Count the attachments that an erasure would delete on this voter",
		wire.AttachmentCount{}, s.countAttachments,
		like(digests, digestsPattern, must),
		param{in: inQuery, name: "session", about: "Filter by session"},
		param{in: inQuery, name: "agent", about: "Filter by agent"},
		consistency())
}

func (s *Server) countAttachments(r *http.Request, a args) (*reply, error) {
	erasure := entry.Erasure{Session: a["session"], Agent: a["agent"]}
	for text := range strings.SplitSeq(a["sha256"], ",") {
		var sum [32]byte
		if pci.DecodeHex(sum[:], text) {
			erasure.Attachments = append(erasure.Attachments, sum)
		}
	}

	// The view only makes the count as recent as the caller wants.
	return s.workView(r.Context(), a.consistency(), func(ctx context.Context, _ view) (*reply, error) {
		// A count reads all attachments, so it takes the place of a bundle.
		select {
		case s.bundling <- struct{}{}:
			defer func() { <-s.bundling }()
		case <-ctx.Done():
			return nil, ctx.Err()
		}

		count, err := s.backend.CountAttachments(ctx, erasure)
		shown := &wire.AttachmentCount{
			Attachments: count.Attachments,
			Bytes:       count.Bytes,
			First:       count.First,
			Last:        count.Last,
			Erased:      count.Erased,
		}
		for _, sum := range count.Unknown {
			shown.Unknown = append(shown.Unknown, hex.EncodeToString(sum[:]))
		}
		return jsonReply(shown, err)
	})
}
