package client

import (
	"context"
	"errors"
	"strings"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/sdk/wire"
)

// TreeSummary is a region's parent and all its children.
type TreeSummary struct {
	Parent   *wire.ParentStatus `json:"parent,omitempty"`
	Children []ChildSummary     `json:"children"` // sorted by name
}

// ChildSummary is a parent's view of a child federation. An old anchor does not indicate a problem, because an idle
// ledger needs no new anchors.
type ChildSummary struct {
	wire.Child
	Entries int64       `json:"entries"`           // anchored entries across all its regions
	Last    wire.Anchor `json:"last,omitzero"`     // the latest anchor of any region
	Problem string      `json:"problem,omitempty"` // rejection reason, if the region has not anchored since
}

// TreeSummary reads all pages of [Client.Tree]. It detects problems with children by scanning the 100 latest rejections
// of each of their actions.
func (c *Client) TreeSummary(ctx context.Context) (*TreeSummary, error) {
	tree := &TreeSummary{Children: []ChildSummary{}}
	var children []wire.Child
	for after := ""; ; {
		page, err := c.Tree(ctx, after, wire.PageItemsMax)
		if err != nil {
			return nil, err
		}
		tree.Parent = page.Parent
		children = append(children, page.Children...)
		after = page.Next
		if after == "" {
			break
		}
	}

	if len(children) == 0 {
		return tree, nil
	}

	var denied []wire.Entry
	for _, actionName := range []string{action.ChildAdopt, action.ChildAnchor} {
		page, err := c.Entries(ctx, wire.EntryQuery{Action: actionName, Outcome: wire.OutcomeDenied}, "")
		if errors.Is(err, wire.ErrNotFound) {
			continue // a node may have no index
		}
		if err != nil {
			return nil, err
		}
		denied = append(denied, page.Entries...)
	}

	for _, child := range children {
		tree.Children = append(tree.Children, summarizeChild(child, denied))
	}
	return tree, nil
}

// summarizeChild adds up a child's anchors. As its problem, it reports the first of the denied entries that one of the
// child's regions sent after that region's last anchor.
func summarizeChild(child wire.Child, denied []wire.Entry) ChildSummary {
	summary := ChildSummary{Child: child}
	anchored := map[string]int64{} // index of the last anchor, by region
	for _, a := range summary.Anchors {
		region, _, _ := strings.Cut(strings.TrimPrefix(a.OriginLine, summary.Federation+"/"), "/")
		summary.Entries += a.Size
		anchored[region] = a.Index
		if a.Index > summary.Last.Index {
			summary.Last = a
		}
	}

	if summary.Removed {
		return summary
	}

	agentPrefix := "child/" + summary.Name + "/"
	for i := range denied {
		e := &denied[i]
		region, isChild := strings.CutPrefix(e.AgentID, agentPrefix)
		if !isChild || e.Index <= anchored[region] || e.Receipt == nil {
			continue
		}

		// A new leader may repeat the last anchor. That is harmless.
		if e.Receipt.Reason != "anchor-not-newer" {
			summary.Problem = "Region " + region + " was denied: " + e.Receipt.Message
			break
		}
	}

	return summary
}
