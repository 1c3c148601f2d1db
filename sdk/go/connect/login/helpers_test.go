package login

import (
	"testing"

	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/connect"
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
