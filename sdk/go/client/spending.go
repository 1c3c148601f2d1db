package client

import (
	"context"

	"github.com/bizra/bizra/sdk/wire"
)

// Spending returns a page of owners' sums. If agents is not "", it returns the owners of the agents whose ids begin
// with it, and the sums of these agents. Only a reader sees all owners. An agent sees its own: see [Config.Keys].
func (c *Client) Spending(ctx context.Context, agents, after string, limit int) (*wire.Spending, error) {
	return getOwn[wire.Spending](ctx, c, "read what owners have spent", "/v1/spending",
		query("agents", agents, "after", after, "limit", number(limit)))
}
