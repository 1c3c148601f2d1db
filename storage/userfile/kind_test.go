package userfile

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
)

// FuzzFileKind checks that a federation document is never reported as another kind of file.
func FuzzFileKind(f *testing.F) {
	f.Add(fsmtest.New(2, 1).Document.Canonical())
	f.Add([]byte(`{"payload":{},"metadata":{}}`))
	f.Add([]byte("extends: default\nrules: []\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		kind := fileKind(text)
		if _, err := federation.Parse(text); err == nil && kind != Document {
			t.Fatalf("a federation document is called a %q", kind)
		}
	})
}
