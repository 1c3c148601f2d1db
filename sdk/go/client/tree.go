package client

import (
	"context"
	"strconv"
	"strings"

	"github.com/bizra/bizra/sdk/wire"
)

// linkBytesMax limits the response to [Client.Link]. The chain in it is part of a bundle, which has at most 512 KiB.
const linkBytesMax = 516 << 10

// Tree returns the region's parent and up to limit children, starting after the given name. If limit is 0, the node's
// default is used.
func (c *Client) Tree(ctx context.Context, after string, limit int) (*wire.Tree, error) {
	return get[wire.Tree](ctx, c, "read federation tree", "/v1/tree", query("after", after, "limit", intParam(limit)))
}

// LinkQuery is a query from a region in a child federation to its parent.
type LinkQuery struct {
	Child, Region string
	Have          int64   // return a chain only if it covers more than this many of the region's entries
	Pending       []int64 // indexes of earlier anchors without a chain; at most [wire.PendingAnchorsMax]
	Patterns      bool    // include patterns in the response
	Stale         bool    // as [Config.Stale]
}

// Link returns a child's last anchor and latest chain without verifying them. The client must use a [wire.KeyToken]
// signed with the child region's cosign key.
func (c *Client) Link(ctx context.Context, q LinkQuery) (*wire.Link, error) {
	var pending []string
	for _, index := range q.Pending {
		pending = append(pending, strconv.FormatInt(index, 10))
	}

	r := request{
		path:     "/v1/tree/" + escape(q.Child) + "/" + escape(q.Region),
		query:    query("have", intParam(q.Have), "pending", strings.Join(pending, ",")),
		bytesMax: linkBytesMax,
	}
	if q.Patterns {
		r.query.Set("patterns", "1")
	}
	if q.Stale {
		r.query.Set("consistency", "stale")
	}
	return read[wire.Link](ctx, c, "read latest anchor", r)
}

// RootBundle is like [Client.Bundle], but the result can be verified with only the federation document of the tree's
// root. It waits until the root has attested an anchor that covers the entry. If ctx is done first, the error matches
// [ErrFinalityNotReached].
func (c *Client) RootBundle(ctx context.Context, id string) ([]byte, error) {
	return c.fetchBundle(ctx, "get bundle for "+id, "/v1/proofs/"+escape(id)+"/bundle", wire.FinalityRoot)
}

// SessionRootBundle is like [Client.RootBundle] but covers the last entry of a session. The bundle also proves the
// session's state if the anchored certificate is the region's latest.
func (c *Client) SessionRootBundle(ctx context.Context, id string) ([]byte, error) {
	return c.fetchBundle(ctx, "get bundle for session "+id, "/v1/sessions/"+escape(id)+"/bundle", wire.FinalityRoot)
}
