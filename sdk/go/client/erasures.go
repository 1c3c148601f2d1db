package client

import (
	"context"
	"iter"

	"github.com/bizra/bizra/sdk/wire"
)

// Erasures returns the pages of the region's signed erasures, from an entry on. There is at least one. The error
// matches [wire.ErrNotFound] if the node is too old to list them.
func (c *Client) Erasures(ctx context.Context, from int64) iter.Seq2[*wire.ErasureOrders, error] {
	return func(yield func(*wire.ErasureOrders, error) bool) {
		for next := from; ; {
			params := query("from", intParam(next))
			page, err := getWithOwnKeys[wire.ErasureOrders](ctx, c, "list erasures", "/v1/erasures", params)
			if !yield(page, err) || err != nil || !page.More || len(page.Orders) == 0 {
				return
			}
			next = max(next, page.Orders[len(page.Orders)-1].Index) + 1
		}
	}
}

// ConversationEntries returns the entries whose attachments on one voter may name a conversation. It does not use the
// call index. The error matches [wire.ErrNotFound] if the node is too old to tell.
func (c *Client) ConversationEntries(ctx context.Context, name string) ([]int64, error) {
	req := request{path: "/v1/attachments/entries", query: query("conversation", name)}
	found, err := read[wire.ConversationEntries](ctx, c, "search attachments", req)
	return found.Entries, err
}
