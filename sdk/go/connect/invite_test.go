package connect

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// documentNode is a transport that responds to every request with a federation document.
type documentNode struct{ document *federation.Document }

func (n documentNode) RoundTrip(*http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", wire.MediaJSON)
	err := json.NewEncoder(w).Encode(wire.Federation{Region: "a", Document: n.document.Canonical()})
	return w.Result(), err
}

func TestNewInvitation_NamesOnlyConfirmedDocument(t *testing.T) {
	trusted := fsmtest.New(1, 1)
	errUntrusted := errors.New("untrusted document")
	confirm := func(_ context.Context, digest [32]byte) error {
		if digest != trusted.Document.Digest() {
			return errUntrusted
		}
		return nil
	}
	invite := func(served *federation.Document) (*Invitation, error) {
		cfg := client.Config{URLs: []string{"http://node"}, HTTPClient: &http.Client{Transport: documentNode{served}}}
		operator := &operate.Operator{Client: check.Must(client.New(cfg)), Confirm: confirm}
		return NewInvitation(t.Context(), operator, &wire.Status{}, grant.Reader, sampleInvitation().Addresses)
	}

	check.Equal(t, check.Must(invite(trusted.Document)).Document, trusted.Document.Digest())

	_, err := invite(trusted.Next(fsmtest.Stricter).Document)
	check.ErrorIs(t, err, errUntrusted)
}

func TestNewInvitation_TrustsNodeWithoutConfirm(t *testing.T) {
	served := fsmtest.New(1, 1).Document
	cfg := client.Config{URLs: []string{"http://node"}, HTTPClient: &http.Client{Transport: documentNode{served}}}
	operator := &operate.Operator{Client: check.Must(client.New(cfg))}

	inv, err := NewInvitation(t.Context(), operator, &wire.Status{}, grant.Reader, sampleInvitation().Addresses)
	check.NoError(t, err)
	check.Equal(t, inv.Document, served.Digest())
}
