package attachment_test

import (
	"encoding/json"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
)

func mustParse(t testing.TB, text string) pci.Value {
	t.Helper()
	v, err := pci.Parse([]byte(text), pci.Limits{})
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// digestJSON returns the digest of a as it appears in payload.data.
func digestJSON(t testing.TB, a attachment.Attachment) string {
	t.Helper()
	d, err := a.Digest()
	if err != nil {
		t.Fatal(err)
	}
	b, err := json.Marshal(d)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// newAttachment returns an attachment whose salt starts with the byte n.
func newAttachment(n byte, text string) attachment.Attachment {
	return attachment.Attachment{Salt: [32]byte{n}, Text: text}
}
