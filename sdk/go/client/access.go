package client

import (
	"context"
	"fmt"
	"math"
	"strconv"

	"github.com/bizra/bizra/sdk/wire"
)

// grantPagesMax keeps a node from filling the client's memory.
const grantPagesMax = 2000

// Grants returns all invitations, keys and tokens of the region, in any state, sorted by name.
func (c *Client) Grants(ctx context.Context) ([]wire.Grant, error) {
	all, err := c.GrantList(ctx)
	if err != nil {
		return nil, err
	}
	return all.Grants, nil
}

// GrantList is [Client.Grants] with the size of the ledger up to which no grant is missing.
func (c *Client) GrantList(ctx context.Context) (*wire.Grants, error) {
	all := &wire.Grants{AsOf: math.MaxInt64}
	after := ""
	for range grantPagesMax {
		params := query("after", after, "limit", strconv.Itoa(wire.PageItemsMax))
		page, err := get[wire.Grants](ctx, c, "list who has access", "/v1/access", params)
		if err != nil {
			return nil, err
		}

		all.Grants = append(all.Grants, page.Grants...)
		all.AsOf = min(all.AsOf, page.AsOf)
		if page.Next == "" {
			return all, nil
		}
		after = page.Next
	}

	return nil, fmt.Errorf("list who has access: the node has sent %d pages, and no end", grantPagesMax)
}

// Grant returns the latest grant with a name. The error matches [wire.ErrNotFound] if there is none.
func (c *Client) Grant(ctx context.Context, name string) (*wire.Grant, error) {
	return get[wire.Grant](ctx, c, "read the access of "+name, "/v1/access/"+escape(name), nil)
}

// AccessRequests returns the pending requests of nodes without an invitation. It needs the role operator. If
// fingerprint is not "", it returns only that request, and the voters keep a place for it for some seconds.
func (c *Client) AccessRequests(ctx context.Context, fingerprint string) (*wire.AccessRequests, error) {
	return read[wire.AccessRequests](ctx, c, "list the pending requests",
		request{path: "/v1/access-requests", query: query("fingerprint", fingerprint)})
}
