package federation_test

import (
	"bytes"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
)

// TestTheFormOfAParsedDocumentIsItsOwn compares the cached form with a computed one, and checks that changed copies do
// not use it.
func TestTheFormOfAParsedDocumentIsItsOwn(t *testing.T) {
	made := fsmtest.New(4, 3).Document
	text := made.Canonical()
	d, err := federation.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(d.Canonical(), text) || d.Digest() != made.Digest() || d.Digest() != federation.DigestOf(text) {
		t.Fatal("a parsed document has another form or digest than the text it was parsed from")
	}
	if !d.Is(text) || d.Is(append(bytes.Clone(text), ' ')) || made.Is(text) {
		t.Fatal("Is holds for the canonical form of a parsed document, and for nothing else")
	}

	changed := *d
	changed.Version++
	if changed.Digest() == d.Digest() || bytes.Equal(changed.Canonical(), text) || changed.Is(text) {
		t.Fatal("a changed copy of a document goes by the form of the original")
	}
}
