package calllog

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/test/kit/check"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// TestLog_ResolvesIDsOfLedgerOnlyCalls checks that `bizra log show` finds calls that only the ledger has by the id that
// `bizra log` lists.
func TestLog_ResolvesIDsOfLedgerOnlyCalls(t *testing.T) {
	dir := t.TempDir()
	l := &Log{Home: must(homedir.Open(dir))}
	x := must(callindex.Open(t.Context(), filepath.Join(dir, datadir.FileCallIndex)))
	defer x.Close()

	add := func(w *callindex.Writer, entry int64, tool string) error {
		return w.Add(time.Now(), &callindex.Row{
			Row: calls.Row{Call: wire.Call{Entry: &entry, Tool: tool, Verdict: outcome.Allowed}},
		})
	}
	if err := x.Write(t.Context(), func(w *callindex.Writer) error { return errors.Join(add(w, 1, "older"), add(w, 2, "newer")) }); err != nil {
		t.Fatal(err)
	}

	listed := must(l.List(t.Context(), wire.CallQuery{Limit: 10})).Calls
	if len(listed) != 2 {
		t.Fatalf("the log lists %d calls, want 2", len(listed))
	}

	for _, want := range listed {
		if got := must(l.Resolve(t.Context(), want.ID)); got.Tool != want.Tool || got.ID != want.ID {
			t.Errorf("the id %s names the %s call with the id %s, want the %s one",
				want.ID, got.Tool, got.ID, want.Tool)
		}
	}
}

// TestLog_ListsModelCalls finds a response and an audit in the log of the machine and in the index of the region.
func TestLog_ListsModelCalls(t *testing.T) {
	check.E2E(t)

	ctx := t.Context()
	n, g := must(nodetest.Start(ctx)), must(homedir.Open(t.TempDir()))
	defer n.Stop()
	if err := g.Configure(func(c *settings.Config) { c.Nodes = []string{n.URL} }); err != nil {
		t.Fatal(err)
	}
	l, region := &Log{Home: g}, g.Connect(client.Config{})
	defer region.Close()
	meter := modelcall.NewMeter(g, govern.New(g))
	ticket, _ := meter.Before(ctx, &modelcall.Request{
		Session: "s",
		Model:   "smol",
		Backend: "llama",
		Tier:    models.Edge,
		Price:   &models.Price{Output: 100},
	})
	if got := ProofOf(must(l.Resolve(ctx, ticket.ID))); got != "" {
		t.Errorf("a request without an answer has the proof %s", got)
	}
	failed := meter.After(ctx, ticket, modelcall.Response{InputTokens: 12, OutputTokens: 5, Interrupted: true})
	audit := must(record.New(g).StoreAudit(ctx, "auditor", &wire.Audit{Model: "smol", Verdict: "differs", Difference: 0.4}))
	if _, err := govern.New(g).Flush(ctx); failed != nil || err != nil {
		t.Fatalf("recording the calls of a model failed: %v, %v", failed, err)
	}

	call := must(l.Resolve(ctx, ticket.ID))
	inRegion := func(tool string) *wire.Call {
		return &must(region.Calls("").List(ctx, wire.CallQuery{Tool: tool, Text: "smol"})).Calls[0]
	}
	for _, c := range []*wire.Call{call, inRegion(effect.ModelTool)} {
		if got, want := c.Command+": "+describe.Usage(c.Response), "smol at llama: 12 in, 5 out, $0.0005"; got != want || ProofOf(c) != call.ResponseDigest {
			t.Errorf("call %s is %q with the proof %s, want %q with %s", c.ID, got, ProofOf(c), want, call.ResponseDigest)
		}
	}

	// The region only records an audit, and applies no rule to it.
	for _, c := range []*wire.Call{must(l.Resolve(ctx, audit)), inRegion(record.ToolAudit)} {
		if c.Command != "audit of smol: differs" || c.Audit.Difference != 0.4 || c.Verdict != outcome.Recorded || ProofOf(c) == "" {
			t.Errorf("the audit is listed as %+v", c)
		}
	}
	verified := must(must(verify.NewTrust(n.Document.Canonical(), "")).Verify(must(region.Bundle(ctx, ProofOf(call), true))))
	for _, part := range []string{
		`"model":"smol"`, `"output_tokens":5`, call.Response.Request.Digest, call.Response.Response.Digest,
	} {
		if data := string(verified.Entry.Envelope.Payload.Data.AppendCanonical(nil)); part == "" || !strings.Contains(data, part) {
			t.Errorf("the bundle lacks %q: %s", part, data)
		}
	}
	if trace := must(region.Trace(ctx, call.Session, *call.Entry)); trace.Total.Calls != 0 || trace.Total.Wasted != 0 {
		t.Errorf("an interrupted answer counts as a call of a tool: %+v", trace.Total)
	}
	if same, differ, err := l.Compare(ctx); same != 2 || len(differ) > 0 || err != nil {
		t.Errorf("%d records agree with the ledger and %v differ (%v), want 2 and none", same, differ, err)
	}
}
