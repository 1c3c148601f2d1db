package client

import (
	"context"
	"net/http"

	"github.com/bizra/bizra/sdk/wire"
)

// Purge deletes the copies of a region's ledger that a node has set aside and reports what was deleted. peerID must
// match the node's [wire.Status]; any other node rejects the request. Purge requires the operator role.
func (c *Client) Purge(ctx context.Context, peerID, region string) (*wire.SetAside, error) {
	return read[wire.SetAside](ctx, c, "purge old ledger copies of region "+region, request{
		method: http.MethodDelete,
		path:   "/v1/set-aside/" + escape(region),
		query:  query("peer", peerID),
	})
}
