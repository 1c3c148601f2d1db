package client

import (
	"context"

	"github.com/bizra/bizra/sdk/wire"
)

// Spending returns a page of spending totals by owner. If agents is not empty, it returns the totals of agents with
// that ID prefix, along with their owners. Only readers can see all owners. An agent can see its own; see
// [Config.Keys].
func (c *Client) Spending(ctx context.Context, agents, after string, limit int) (*wire.Spending, error) {
	return getWithOwnKeys[wire.Spending](ctx, c, "read spending", "/v1/spending",
		query("agents", agents, "after", after, "limit", intParam(limit)))
}
