package login

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/test/kit/check"
)

func readerRequest() Request {
	return Request{Federation: "acme", Region: "a", Role: "reader", Invitation: "invitation"}
}

func newLoggedInContext(t *testing.T, document *federation.Document) *Context {
	t.Helper()
	c, err := Store(t.TempDir()).Begin(readerRequest())
	if err == nil {
		err = c.Finish(&connect.Profile{Region: "a", Document: document})
	}
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// blockFile replaces a file by a directory, so that it can be neither read nor written.
func blockFile(t *testing.T, path string) {
	t.Helper()
	check.NoError(t, os.RemoveAll(path), os.MkdirAll(filepath.Join(path, "child"), 0o700))
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil {
		t.Errorf("got no error, want one with %q", text)
	} else if !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}
