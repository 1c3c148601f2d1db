package client

import (
	"context"
	"net/http"

	"github.com/bizra/bizra/sdk/wire"
)

// Purge deletes the copies of a region's ledger that one node has set aside, and returns what was deleted. peerID is
// that of the node's [wire.Status]: any other node refuses. It needs the role operator.
func (c *Client) Purge(ctx context.Context, peerID, region string) (*wire.SetAside, error) {
	return read[wire.SetAside](ctx, c, "delete what is set aside of region "+region, request{
		method: http.MethodDelete,
		path:   "/v1/set-aside/" + escape(region),
		query:  query("peer", peerID),
	})
}
