package client

import (
	"context"
	"strconv"

	"github.com/bizra/bizra/sdk/wire"
)

// The region's compute market. Amounts are in micro-credits: 1 credit has 1,000,000. Gini coefficients are in
// millionths (ppm). Times are log time, RFC 3339.

// Market returns the state of the region's market. The error matches [wire.ErrNotFound] if there is no market.
func (c *Client) Market(ctx context.Context) (*wire.Market, error) {
	return get[wire.Market](ctx, c, "read market", "/v1/market", nil)
}

// Holder returns an owner's account in the market. The error matches [wire.ErrNotFound] if there is none.
func (c *Client) Holder(ctx context.Context, owner string) (*wire.Holder, error) {
	return get[wire.Holder](ctx, c, "read holder "+owner, "/v1/market/holders/"+escape(owner), nil)
}

// Holders returns up to limit accounts, starting after the given owner. If limit is 0, the node's default is used.
func (c *Client) Holders(ctx context.Context, after string, limit int) (*wire.Holders, error) {
	page := query("after", after, "limit", intParam(limit))
	return get[wire.Holders](ctx, c, "list holders", "/v1/market/holders", page)
}

// License returns the license with the given number. The error matches [wire.ErrNotFound] if there is none.
func (c *Client) License(ctx context.Context, number int64) (*wire.License, error) {
	text := strconv.FormatInt(number, 10)
	return get[wire.License](ctx, c, "read license "+text, "/v1/market/licenses/"+text, nil)
}

// Licenses returns up to limit licenses, starting at number from. If limit is 0, the node's default is used.
func (c *Client) Licenses(ctx context.Context, from int64, limit int) (*wire.Licenses, error) {
	return get[wire.Licenses](ctx, c, "list licenses", "/v1/market/licenses",
		query("from", intParam(from), "limit", intParam(limit)))
}

// Epochs returns up to limit settlements before the given epoch, newest first. If before is 0, it starts with the
// latest.
func (c *Client) Epochs(ctx context.Context, before int64, limit int) (*wire.Epochs, error) {
	return get[wire.Epochs](ctx, c, "list epochs", "/v1/market/epochs",
		query("before", intParam(before), "limit", intParam(limit)))
}
