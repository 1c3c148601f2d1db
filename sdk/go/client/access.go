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

// Grants returns all of the region's invitations, keys, and tokens, in any state, sorted by name.
func (c *Client) Grants(ctx context.Context) ([]wire.Grant, error) {
	all, err := c.GrantList(ctx)
	if err != nil {
		return nil, err
	}
	return all.Grants, nil
}

// GrantList is like [Client.Grants] but also returns the ledger size up to which the list is complete.
func (c *Client) GrantList(ctx context.Context) (*wire.Grants, error) {
	all := &wire.Grants{AsOf: math.MaxInt64}
	after := ""
	for range grantPagesMax {
		params := query("after", after, "limit", strconv.Itoa(wire.PageItemsMax))
		page, err := get[wire.Grants](ctx, c, "list access grants", "/v1/access", params)
		if err != nil {
			return nil, err
		}

		all.Grants = append(all.Grants, page.Grants...)
		// The pages are read at different times, so the list is only as recent as its oldest page.
		all.AsOf = min(all.AsOf, page.AsOf)
		if page.Next == "" {
			return all, nil
		}
		after = page.Next
	}

	return nil, fmt.Errorf("list access grants: pagination did not end after %d pages", grantPagesMax)
}

// Grant returns the latest grant with the given name. The error matches [wire.ErrNotFound] if there is none.
func (c *Client) Grant(ctx context.Context, name string) (*wire.Grant, error) {
	return get[wire.Grant](ctx, c, "get access grant "+name, "/v1/access/"+escape(name), nil)
}

// AccessRequests returns pending access requests from nodes that have no invitation. It requires the operator role. If
// fingerprint is not empty, only the matching request is returned, and the voters reserve a slot for it for a few
// seconds.
func (c *Client) AccessRequests(ctx context.Context, fingerprint string) (*wire.AccessRequests, error) {
	return read[wire.AccessRequests](ctx, c, "list pending requests",
		request{path: "/v1/access-requests", query: query("fingerprint", fingerprint)})
}
