package main

import (
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/wire"
)

// TestTableFits prints long cells at several widths.
func TestTableFits(t *testing.T) {
	for _, width := range []int{0, 40, 80, 120, 400} {
		table := table{main: 1}
		table.add("FOLDER", "COMMAND", "RULE")
		table.add("~/shop", strings.Repeat("ü command ", 20), "uncommitted-work")
		table.fit(width)
		out := table.text()
		longest := longestLine(out)
		if width == 0 && !strings.Contains(out, "COMMAND"+strings.Repeat(" ", paddedMax-len("COMMAND"))+columnGap+"RULE") {
			t.Errorf("a long command pushes the other columns away:\n%s", out)
		}
		if whole := width == 0 || width == 400; whole == strings.Contains(out, "…") || !whole && longest != width {
			t.Errorf("width %d: the longest line has %d characters:\n%s", width, longest, out)
		}
	}
	for _, c := range []struct{ path, want string }{
		{"~/shop", "~/shop"},
		{"~/code/customers/northwind/api", "…/northwind/api"},
		{"/" + strings.Repeat("x", 30), "…" + strings.Repeat("x", 19)},
	} {
		if got := cutFront(c.path, 20); got != c.want {
			t.Errorf("%s: %q, want %q", c.path, got, c.want)
		}
	}
}

// TestLogFitsTheTerminal lists calls with long cells. Only a command may be cut, and what is left out is named.
func TestLogFitsTheTerminal(t *testing.T) {
	deletes := &effect.Effect{Does: "delete", What: "files", Where: "home", Whole: true}
	for _, c := range []struct {
		width         int
		folder        string // of the second call
		same, omitted string
	}{
		{200, "/srv/shop", "", ""},
		{120, "/srv/shop", "folder /srv/shop, agent claude-code", ""},
		{120, "/srv/customers/api", "agent claude-code", "EFFECT"},
		{80, "/srv/shop", "folder /srv/shop, agent claude-code", "EFFECT"},
		{60, "/srv/customers/api", "agent claude-code", "RULE, FOLDER, EFFECT"},
	} {
		var out strings.Builder
		p := &logPrinter{out: &out, width: c.width}
		now := time.Now().Format(time.RFC3339)
		err := p.list(
			wire.Call{ID: "m3xk7q2a", At: now, Dir: "/srv/shop", Agent: "claude-code", Command: "go test -run 'TestOrders' ./internal/...", Decision: wire.CallAllowed, Result: store.ResultFailed},
			wire.Call{
				ID:       "tf5e6nvb",
				At:       now,
				Dir:      c.folder,
				Agent:    "claude-code",
				Command:  "rm -rf ~/Documents",
				Main:     deletes,
				Decision: wire.CallDenied,
				Rule:     "uncommitted-work",
			})

		same, omitted := strings.Join(p.table.same, ", "), strings.Join(p.table.omitted, ", ")
		if err != nil || longestLine(out.String()) > c.width || same != c.same || omitted != c.omitted || strings.Count(out.String(), "…") > 1 || !strings.Contains(out.String(), "allowed, failed") {
			t.Errorf("%+v: all rows have %q, %q is left out (%v):\n%s", c, same, omitted, err, out.String())
		}
	}
}
