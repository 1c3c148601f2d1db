package ui_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/children"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// largeTreeResponse responds for a region that has a parent and 283 children, in two pages. The last children have
// problems.
func largeTreeResponse(r *http.Request) any {
	at := outcome.Time(time.Now().Add(-3 * time.Hour).UnixMilli())
	if r.URL.Path == "/v1/entries" {
		refusal := func(index int64, child, reason string) wire.Entry {
			return wire.Entry{
				Index:   index,
				AgentID: entry.ChildAgent(child, "us"),
				Receipt: &outcome.Receipt{Reason: reason, Message: "It has <forked>."},
			}
		}
		return wire.Entries{Entries: []wire.Entry{
			refusal(1100, "c282", children.ReasonAnchorNotExtending), refusal(1100, "c001", children.ReasonAnchorNotNewer),
			refusal(1100, "c000", children.ReasonAnchorNotExtending), refusal(999, "c002", children.ReasonAnchorNotExtending),
		}}
	}

	tree := wire.Tree{Parent: &wire.ParentStatus{
		URLs:       []string{"https://world"},
		Name:       "acme-2",
		OriginLine: "world/a",
		Path:       []string{"world/a", "acme-2", "acme/eu"},
		Anchor:     &wire.Anchor{Size: 90, Index: 7, Time: at},
		RootSize:   80,
		Error:      "the parent does not respond",
	}}

	for i := range 283 {
		name := fmt.Sprintf("c%03d", i)
		tree.Children = append(tree.Children, wire.Child{
			Name: name, Federation: name, Document: 1,
			Anchors: []wire.Anchor{
				{OriginLine: name + "/af", Size: 5, Index: 1200, Time: at},
				{OriginLine: name + "/us/2", Size: 2000, Index: 1000, Time: at - 1e7},
			},
		})
	}

	tree.Children[0].Removed = true
	tree.Children[281].Anchors = nil
	tree.Children[281].Federation = "shop"
	if r.URL.Query().Get("after") == "" {
		tree.Children, tree.Next = tree.Children[:200], "c199"
	} else {
		tree.Children = tree.Children[200:]
	}

	return tree
}

// TestNetworkPage_ShowsParentAndChildren: the page shows the parent, and of many children first those that need
// attention.
func TestNetworkPage_ShowsParentAndChildren(t *testing.T) {
	check.E2E(t)

	text := newUnhealthySite(t, 6, 1).get("/network", http.StatusOK)
	rows := wordsByRow(text)
	for id, want := range map[string]string{
		"the-parent": "world/a The parent does not respond acme-2 90 of 100 80 parent entry 7 3 h",
		"child-c282": "c282 Region us was denied: It has <forked>. version 1 2 2,005 entry 1,200 3 h",
		"child-c281": "c281 federation shop No anchor yet. Start its voters with --parent . version 1 0 0",
		"child-c001": "c001 version 1 2 2,005 entry 1,200 3 h", // it has repeated an anchor
		"child-c002": "c002 version 1 2 2,005 entry 1,200 3 h", // it has anchored since
		"child-c000": "",                                       // removed children come last
	} {
		if rows[id] != want {
			t.Errorf("the row %s is %q, want %q", id, rows[id], want)
		}
	}

	for part, want := range map[string]int{
		`<tr id="child-`:             25,
		"258 more not shown":         1,
		"282 children of region eu":  1,
		"world/a > acme-2 > acme/eu": 1,
	} {
		if got := strings.Count(text, part); got != want {
			t.Errorf("the page has %q %d times, want %d", part, got, want)
		}
	}
}
