package ui

import (
	"cmp"
	"slices"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// childrenShownMax limits the list of children. Those that need attention come first.
const childrenShownMax = 25

// treePart is the part of the page Network about the region's parent and children.
type treePart struct {
	client.TreeSummary
	Count, Hidden int    // children without the removed ones; children that are not listed
	Error         string // why the tree is not known
	q             *request
}

// readTree reads the tree with the rights of whoever asked for the page. The rest of the page is useful without it.
func (h *Handler) readTree(q *request) *treePart {
	tree, err := h.cfg.Region.TreeSummary(q.Context())
	if err != nil {
		return &treePart{Error: format.Capitalize(reasonOf(err))}
	}

	t := &treePart{TreeSummary: *tree, Hidden: max(0, len(tree.Children)-childrenShownMax), q: q}
	for i := range t.Children {
		if !t.Children[i].Removed {
			t.Count++
		}
	}

	rank := func(c *client.ChildSummary) int {
		return slices.Index([]bool{c.Problem != "", c.Entries == 0 && !c.Removed, !c.Removed, true}, true)
	}
	slices.SortStableFunc(t.Children, func(a, b client.ChildSummary) int { return cmp.Compare(rank(&a), rank(&b)) })
	t.Children = t.Children[:len(t.Children)-t.Hidden]
	return t
}

// Age returns the time since the parent accepted an anchor.
func (t *treePart) Age(a wire.Anchor) string {
	return format.Duration(max(0, t.q.now.Sub(a.Time.Time())))
}
