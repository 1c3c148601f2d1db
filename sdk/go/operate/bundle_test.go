package operate

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/sdk/wire"
)

func TestAttachmentsForBundle_LeavesOutOnlyUnavailableAttachments(t *testing.T) {
	for status, want := range map[int]bool{401: true, 403: true, 410: true, 503: true, 404: false, 500: false} {
		node := dialScriptedNode(map[string]any{"/v1/proofs/7/attachments": &wire.Problem{Status: status}})
		_, err := AttachmentsForBundle(t.Context(), node)(7)
		if err == nil {
			t.Errorf("status %d: got no error", status)
		}
		if errors.Is(err, certificate.ErrLeftOut) != want {
			t.Errorf("status %d: got %v, want that it matches ErrLeftOut: %t", status, err, want)
		}
	}
}
