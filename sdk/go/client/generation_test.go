package client_test

import (
	"net/http"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestClient_SendsGenerationWithCursorsAndTiles(t *testing.T) {
	node := &fakeTransport{reply: func(int, *http.Request, string) (*http.Response, error) {
		return newResponse(http.StatusOK, wire.MediaJSON, "{}", wire.HeaderGeneration, "restored"), nil
	}}
	c := newClient(t, node, client.Config{})

	check.Must(c.Sessions(t.Context(), "s", 0))
	check.Must(c.Sessions(t.Context(), "s", 0))
	check.Equal(t, node.requests[0].path, "/v1/sessions?after=s")
	check.Equal(t, node.requests[1].path, "/v1/sessions?after=s&generation=restored")

	check.Must(c.Checkpoint(t.Context()))
	check.Must(c.Tile(t.Context(), tlog.Tile{H: 8, W: 256}, ""))
	check.Equal(t, node.requests[3].path, "/tile/0/000?generation=restored")
}
