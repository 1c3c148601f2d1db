package main

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// TestLog_FitsTerminalWidth lists calls with long cells. Only a command may be cut, and what is left out is named.
func TestLog_FitsTerminalWidth(t *testing.T) {
	deletes := &effect.Effect{Does: "delete", What: "files", Where: "home", Whole: true}
	for _, c := range []struct {
		width         int
		dir           string // of the second call
		same, omitted string
	}{
		{200, "/srv/shop", "", ""},
		{120, "/srv/shop", "agent claude-code, directory /srv/shop", ""},
		{120, "/srv/customers/api", "agent claude-code", "EFFECT"},
		{80, "/srv/shop", "agent claude-code, directory /srv/shop", "EFFECT"},
		{70, "/srv/customers/api", "agent claude-code", "RESULT, DIRECTORY, EFFECT"},
	} {
		var out strings.Builder
		p := &callview.Printer{Out: &out, Width: c.width}
		now := time.Now().Format(time.RFC3339)
		err := p.List(
			wire.Call{ID: "m3xk7q2a", At: now, Dir: "/srv/shop", Agent: "claude-code", Command: "go test -run 'TestOrders' ./internal/...", Verdict: outcome.Allowed, Result: store.ResultFailed},
			wire.Call{
				ID:      "tf5e6nvb",
				At:      now,
				Dir:     c.dir,
				Agent:   "claude-code",
				Command: "rm -rf ~/Documents",
				Main:    deletes,
				Verdict: outcome.Denied,
				Rule:    "uncommitted-work",
			})

		same, omitted := strings.Join(p.Table.Same, ", "), strings.Join(p.Table.Omitted, ", ")
		isTooWide := regexp.MustCompile(fmt.Sprintf(`.{%d}`, c.width+1)).MatchString(out.String())
		if err != nil || isTooWide || same != c.same || omitted != c.omitted || strings.Count(out.String(), "…") > 1 || !strings.Contains(out.String(), "uncommitted-work") {
			t.Errorf("%+v: all rows have %q, %q is left out (%v):\n%s", c, same, omitted, err, out.String())
		}
	}
}

// TestLog_EscapesControlCharacters prints strings that an agent chose: a directory, a tool, a session.
func TestLog_EscapesControlCharacters(t *testing.T) {
	const bad = "a\x1b[8m\u202e\nb"
	r := wire.Call{
		ID:       "r",
		Agent:    bad,
		AgentID:  bad,
		Session:  bad,
		Subagent: bad,
		Dir:      bad,
		Tool:     bad,
		Part:     bad,
		Command:  bad,
	}

	var out strings.Builder
	p := &callview.Printer{Out: &out}
	if err := p.List(r); err != nil {
		t.Fatal(err)
	}

	useEmptyHome(t)
	node := serveJSON(t, map[string]any{
		"/v1/policy":  struct{}{},
		"/v1/status":  wire.Status{Ready: true},
		"/v1/calls/1": r,
	})
	for _, text := range []string{out.String(), mustRun(t, "", "log", "show", "1", "--node", node)} {
		hasRaw := strings.ContainsAny(text, "\x1b\u202e") || strings.Contains(text, "\nb")
		if hasRaw || !strings.Contains(text, `a\x1b[8m\u202e\nb`) {
			t.Errorf("a person is shown %q", text)
		}
	}
}

// restoredCalls is a region that has lost its entries from 5 on. Its log time went back, so the new call has a smaller
// number than the lost ones.
type restoredCalls struct {
	callview.Source
	hasReportedRestore bool
	stop               func()
}

func (r *restoredCalls) List(ctx context.Context, q wire.CallQuery) (*wire.CallPage, error) {
	kept := wire.Call{ID: "kept", Number: 40, Entry: new(int64(4))}
	fresh := wire.Call{ID: "fresh", Number: 50, Entry: new(int64(7))}
	switch {
	case !r.hasReportedRestore:
		r.hasReportedRestore = true
		return nil, &wire.Problem{Status: 412, Restored: &wire.Restored{Generation: "5-1", Continues: 5}}
	case q.Before != 0:
		return &wire.CallPage{Calls: []wire.Call{fresh, kept}}, nil
	case q.After == kept.Number:
		return &wire.CallPage{Calls: []wire.Call{fresh}, Next: fresh.Number}, nil
	}

	r.stop()
	return nil, ctx.Err()
}

func TestLog_FollowsAcrossRestore(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	var out, said strings.Builder
	cmd := &cobra.Command{}
	cmd.SetContext(ctx)
	cmd.SetOut(&out)
	cmd.SetErr(&said)
	cmd.Flags().Bool(cli.JSONFlag, true, "")

	p := callview.NewPrinter(cmd)
	if err := p.Follow(cmd, &restoredCalls{stop: stop}, wire.CallQuery{After: 90}); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(said.String(), "continues at entry 5") || !strings.Contains(out.String(), "fresh") || strings.Contains(out.String(), "kept") {
		t.Errorf("it printed %q and said %q; want the new call and the restore", &out, &said)
	}
}

func TestLog_ShowsLogTimeAndClaimedTime(t *testing.T) {
	at := func(day, second int) string {
		return time.Date(1999, 5, day, 9, 0, second, 0, time.Local).Format(time.RFC3339)
	}
	for _, c := range []struct {
		call         wire.Call
		listed, show string
	}{
		{wire.Call{At: at(7, 0)}, "1999-05-07 09:00", "1999-05-07 09:00:00"},
		{
			wire.Call{At: at(7, 0), Claimed: at(20, 0)},
			"1999-05-07 09:00 (claims 1999-05-20 09:00)",
			"the agent claims 1999-05-20",
		},
	} {
		shown := describe.CallFacts(&c.call, time.Now())[1].Text
		if listed := describe.CallTime(&c.call); listed != c.listed || !strings.Contains(shown, c.show) {
			t.Errorf("listed as %q and shown as %q, want %q and %q", listed, shown, c.listed, c.show)
		}
	}

	if past, ahead := describe.LogTime(at(7, 0)), describe.LogTime(time.Now().AddDate(1, 0, 0).Format(time.RFC3339)); past != at(7, 0) || !strings.Contains(ahead, "ahead of this clock") {
		t.Errorf("log times are shown as %q and %q, want a remark on the second only", past, ahead)
	}
}
