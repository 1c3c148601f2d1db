package logcmd

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// TestLogFitsTheTerminal lists calls with long cells. Only a command may be cut, and what is left out is named.
func TestLogFitsTheTerminal(t *testing.T) {
	deletes := &effect.Effect{Does: "delete", What: "files", Where: "home", Whole: true}
	for _, c := range []struct {
		width         int
		folder        string // of the second call
		same, omitted string
	}{
		{200, "/srv/shop", "", ""},
		{120, "/srv/shop", "directory /srv/shop, agent claude-code", ""},
		{120, "/srv/customers/api", "agent claude-code", "EFFECT"},
		{80, "/srv/shop", "directory /srv/shop, agent claude-code", "EFFECT"},
		{60, "/srv/customers/api", "agent claude-code", "RULE, DIRECTORY, EFFECT"},
	} {
		var out strings.Builder
		p := &callview.Printer{Out: &out, Width: c.width}
		now := time.Now().Format(time.RFC3339)
		err := p.List(
			wire.Call{ID: "m3xk7q2a", At: now, Dir: "/srv/shop", Agent: "claude-code", Command: "go test -run 'TestOrders' ./internal/...", Verdict: outcome.Allowed, Result: store.ResultFailed},
			wire.Call{
				ID:      "tf5e6nvb",
				At:      now,
				Dir:     c.folder,
				Agent:   "claude-code",
				Command: "rm -rf ~/Documents",
				Main:    deletes,
				Verdict: outcome.Denied,
				Rule:    "uncommitted-work",
			})

		same, omitted := strings.Join(p.Table.Same, ", "), strings.Join(p.Table.Omitted, ", ")
		isTooWide := regexp.MustCompile(fmt.Sprintf(`.{%d}`, c.width+1)).MatchString(out.String())
		if err != nil || isTooWide || same != c.same || omitted != c.omitted || strings.Count(out.String(), "…") > 1 || !strings.Contains(out.String(), "allowed  failed") {
			t.Errorf("%+v: all rows have %q, %q is left out (%v):\n%s", c, same, omitted, err, out.String())
		}
	}
}
