package client

import (
	"context"
	"strconv"
	"strings"

	"github.com/bizra/bizra/sdk/wire"
)

// linkBytesMax limits the response of a parent. A chain is part of a bundle, which has at most 512 KiB.
const linkBytesMax = 516 << 10

// Tree returns the region's parent and at most limit children, beginning with the first name after the given one. A
// limit of 0 means the node's default.
func (c *Client) Tree(ctx context.Context, after string, limit int) (*wire.Tree, error) {
	return get[wire.Tree](ctx, c, "read the tree", "/v1/tree", query("after", after, "limit", number(limit)))
}

// LinkQuery is what a region of a child asks its parent.
type LinkQuery struct {
	Child, Region string
	Have          int64   // the response has a chain only if that covers more of the region's entries
	Pending       []int64 // indexes of earlier anchors without a chain; at most [wire.PendingAnchorsMax]
	Patterns      bool    // the response has patterns
	Stale         bool    // as [Config.Stale]
}

// Link returns a child's last anchor and latest chain, and checks neither. The client needs a [wire.KeyToken] by the
// cosign key of the child's region.
func (c *Client) Link(ctx context.Context, q LinkQuery) (*wire.Link, error) {
	var pending []string
	for _, index := range q.Pending {
		pending = append(pending, strconv.FormatInt(index, 10))
	}

	r := request{
		path:     "/v1/tree/" + escape(q.Child) + "/" + escape(q.Region),
		query:    query("have", number(q.Have), "pending", strings.Join(pending, ",")),
		bytesMax: linkBytesMax,
	}
	if q.Patterns {
		r.query.Set("patterns", "1")
	}
	if q.Stale {
		r.query.Set("consistency", "stale")
	}
	return read[wire.Link](ctx, c, "read the last anchor", r)
}

// RootBundle is like [Client.Bundle], but the federation document of the tree's root is enough to verify its result. It
// waits until the root has attested an anchor that covers the entry.
// If the context ends first, the error matches [ErrFinalityNotReached].
func (c *Client) RootBundle(ctx context.Context, id string) ([]byte, error) {
	return c.bundle(ctx, "get the bundle of "+id, "/v1/proofs/"+escape(id)+"/bundle", wire.FinalityRoot)
}

// SessionRootBundle is [Client.RootBundle] for the last entry of a session. The bundle also proves the session's state
// if the region has no newer certificate than the anchored one.
func (c *Client) SessionRootBundle(ctx context.Context, id string) ([]byte, error) {
	return c.bundle(ctx, "get the bundle of session "+id, "/v1/sessions/"+escape(id)+"/bundle", wire.FinalityRoot)
}
