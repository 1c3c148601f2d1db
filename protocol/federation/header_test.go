package federation_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// TestHeader_CannotPassForItsDocument protects nodes, which accept any text from a peer that has the right digest.
func TestHeader_CannotPassForItsDocument(t *testing.T) {
	whole := fsmtest.New(4, 1).Document
	header, _ := federation.Header(whole.Canonical())
	parsed, err := federation.ParseHeader(header)
	check.NoError(t, err)
	if parsed.Digest() != whole.Digest() || federation.DigestOf(whole.Canonical()) != whole.Digest() {
		t.Error("a header and its document have different digests")
	}

	for _, text := range [][]byte{header, append([]byte(" "), whole.Canonical()...)} {
		if federation.DigestOf(text) == whole.Digest() {
			t.Errorf("%.40s passes for the document", text)
		}
	}
	if _, err := federation.Parse(header); err == nil {
		t.Error("Parse accepts a header")
	}
}

func FuzzParseHeader(f *testing.F) {
	whole := fsmtest.New(2, 1, fsmtest.Market).Document.Canonical()
	header, _ := federation.Header(whole)
	f.Add(whole)
	f.Add(header)

	f.Fuzz(func(t *testing.T, text []byte) {
		header, _ := federation.Header(text)
		parsed, err := federation.ParseHeader(header)

		// A verifier must accept every document that a node does, under the same digest.
		if document, wholeErr := federation.Parse(text); wholeErr == nil {
			check.NoError(t, err)
			check.Equal(t, parsed.Digest(), document.Digest())
		}
	})
}
