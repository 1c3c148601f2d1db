package client

import (
	"context"
	"errors"
	"strings"

	"github.com/bizra/bizra/fsm/action"
)

// TreeSummary is a region's parent and all its children.
type TreeSummary struct {
	Parent   *ParentStatus  `json:"parent,omitempty"`
	Children []ChildSummary `json:"children"` // sorted by name
}

// ChildSummary is a child as its parent sees it. An old anchor is no problem, because a ledger that does not grow needs
// no new one.
type ChildSummary struct {
	Child
	Entries int64  `json:"entries"`           // anchored, of all its regions
	Last    Anchor `json:"last,omitzero"`     // the newest anchor of any region
	Problem string `json:"problem,omitempty"` // why a region was refused that has not anchored since
}

// TreeSummary reads all pages of [Client.Tree]. It finds the children's problems among the 100 newest refusals of each
// of their actions.
func (c *Client) TreeSummary(ctx context.Context) (*TreeSummary, error) {
	tree := &TreeSummary{Children: []ChildSummary{}}
	var children []Child
	for after := ""; ; {
		page, err := c.Tree(ctx, after, PageItemsMax)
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

	var refused []Entry
	for _, actionName := range []string{action.ChildAdopt, action.ChildAnchor} {
		if page, err := c.Entries(ctx, EntryQuery{Action: actionName, Outcome: OutcomeRefused}, ""); err == nil {
			refused = append(refused, page.Entries...)
		} else if !errors.Is(err, ErrNotFound) { // a node may have no index
			return nil, err
		}
	}

	for _, child := range children {
		tree.Children = append(tree.Children, summarize(child, refused))
	}
	return tree, nil
}

func summarize(child Child, refused []Entry) ChildSummary {
	c, anchored := ChildSummary{Child: child}, map[string]int64{} // index of the last anchor, by region
	for _, a := range c.Anchors {
		region, _, _ := strings.Cut(strings.TrimPrefix(a.Origin, c.Federation+"/"), "/")
		c.Entries, anchored[region] = c.Entries+a.Size, a.Index
		if a.Index > c.Last.Index {
			c.Last = a
		}
	}

	agents := "child/" + c.Name + "/"
	for i := 0; i < len(refused) && c.Problem == "" && !c.Removed; i++ {
		e := &refused[i]
		// A new leader may repeat the last anchor. That is harmless.
		if region, own := strings.CutPrefix(e.AgentID, agents); own && e.Index > anchored[region] && e.Receipt != nil && e.Receipt.Reason != "anchor-not-newer" {
			c.Problem = "Region " + region + " was refused: " + e.Receipt.Message
		}
	}

	return c
}
