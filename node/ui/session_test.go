package ui_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// sessionWriter signs the steps of a session ahead, and sends them to a node of its own.
type sessionWriter struct {
	testing.TB
	*fsmtest.Sender
	node       *nodetest.Node
	region     *client.Client
	session    string
	signed     [][]byte
	wantDenied int // steps in signed that the region must refuse
}

func newSessionWriter(tb testing.TB, change ...func(*federation.Document)) *sessionWriter {
	tb.Helper()
	n, err := nodetest.Start(tb.Context(), append(change, fsmtest.Unlimited)...)
	if err != nil {
		tb.Fatal(err)
	}

	c, err := client.New(client.Config{URLs: []string{n.URL}, Stale: true})
	if err != nil {
		tb.Fatal(err)
	}

	tb.Cleanup(func() {
		c.Close()
		if err := n.Stop(); err != nil {
			tb.Error(err)
		}
	})

	return &sessionWriter{
		TB:     tb,
		Sender: (&fsmtest.Federation{Document: n.Document}).Agent("ada.builder", 0),
		node:   n,
		region: c,
	}
}

// signStep signs a step that builds on a head, and returns its own head.
func (a *sessionWriter) signStep(action, on string, data map[string]any) string {
	a.NowMillis, data["session"] = time.Now().UnixMilli(), a.session
	proof := a.Sign("session."+action, data, on)
	if a.signed = append(a.signed, proof.Canonical()); len(a.signed) == 200 {
		a.submitSigned()
	}
	return fmt.Sprintf("%x", proof.Digest())
}

func (a *sessionWriter) openSession(id string) string {
	a.session = id
	return a.signTransition(a.signStep("open", "", map[string]any{"region": a.node.Document.Regions[0].Name}), "active")
}

func (a *sessionWriter) signTransition(on, state string, more ...any) string {
	return a.signStep("transition", on, fsmtest.Transition(a.session, state, more...))
}

// signCall signs four steps that lead from the state active back to it.
func (a *sessionWriter) signCall(on string) string {
	return a.signTransition(a.signTransition(a.signTransition(a.signTransition(on, "computing"), "validated", "spent", map[string]any{"tokens": 10}), "committed"), "active")
}

func (a *sessionWriter) signDeniedCall(on string) {
	a.wantDenied++
	a.signTransition(on, "computing", "effects", []any{
		map[string]any{"does": "delete", "what": "files", "where": "home", "whole": true, "lost": true},
	})
}

func (a *sessionWriter) submitSigned() {
	a.Helper()
	results, err := a.region.SubmitAll(a.Context(), a.signed)
	results = slices.DeleteFunc(results, func(r wire.ProofResult) bool { return r.Err() == nil })
	if err != nil || len(results) != a.wantDenied {
		for _, r := range results[:min(len(results), 3)] {
			a.Log(r.Err())
		}
		a.Fatalf("the region denied %d steps (%v), want %d", len(results), err, a.wantDenied)
	}
	a.signed, a.wantDenied = nil, 0
}

func (a *sessionWriter) newSite(t *testing.T) *site {
	t.Helper()
	return newSite(t, func(cfg *ui.Config) {
		cfg.Region = a.region
		cfg.Calls = nil
		cfg.Approvals = nil
	})
}

// lanesOf returns a digit for each row of a session's page: the rank of its lane among those with a row.
func lanesOf(text string) (lanes string) {
	xs := submatches(`<circle class="[^"]*" cx="([0-9.]+)%" cy="[0-9.]+%" r="4"`, text)
	sorted := slices.Compact(slices.Sorted(slices.Values(xs)))
	for _, x := range xs {
		lanes += fmt.Sprint(slices.Index(sorted, x))
	}
	return lanes
}

// TestSessionPage draws a session with every kind of step. Its id is one that a browser would resolve.
func TestSessionPage(t *testing.T) {
	check.E2E(t)

	a := newSessionWriter(t)
	s := a.newSite(t)
	expectSubstrings(t, s.get("/sessions", http.StatusOK), "No agent has opened a session", "bizra dev --traffic")
	a.openSession("--node")
	a.openSession("other")
	main := a.signCall(a.openSession(".."))
	side := a.signStep("branch", main, map[string]any{"name": "<tests>"})
	side, main = a.signTransition(side, "computing"), a.signCall(main) // the result of the first call comes after the second call
	side = a.signTransition(a.signTransition(a.signTransition(side, "validated", "meta", map[string]any{"took_ms": 7_200_000}), "committed"), "active")
	merged := a.signStep("merge", side, map[string]any{"heads": []any{main, side}})
	failed := a.signTransition(a.signTransition(a.signTransition(a.signTransition(merged, "computing"), "failed", "observation", 0), "recovered"), "active")
	a.signDeniedCall(failed)
	a.signTransition(a.signStep("rollback", failed, map[string]any{"ancestor": merged, "reason": "It rounds twice."}), "terminated")
	a.submitSigned()

	list := s.get("/sessions", http.StatusOK)
	if got := submatches(`class="cmd"><a href="([^"]*)"`, list); !slices.Equal(got, []string{"/sessions/~..", "/sessions/other", "/sessions/--node"}) {
		t.Errorf("the list has %q, want the most recently active session first", got)
	}
	if got := submatches(`id="row-([^"]*)"`, s.get("/sessions?text=ot", http.StatusOK)); !slices.Equal(got, []string{"other"}) {
		t.Errorf("a search for the beginning of an id finds %q", got)
	}
	expectSubstrings(t, s.get("/sessions/--node", http.StatusOK), " -- --node</code>") // no id becomes an option of the command
	text := s.get("/sessions/~..", http.StatusOK)
	expectSubstrings(t, text, "ended after", "1 step failed", "1 rollback occurred", "1 step was denied", "22 steps, and has used 4 of the 1,134 calls in its macro budget", "1 of 4 tool calls as failed", `"claim">20<`, "Branch “&lt;tests&gt;”",
		"Merge of 2 tips", "Rollback to entry", "It rounds twice.", "failed</text>", "The call would delete", ">3 of 1,134", " claimed, done<")
	if got, want := lanesOf(text), "0011000100"; got != want {
		t.Errorf("the rows are in the lanes %s, want %s", got, want)
	}
	if got, want := lanesOf(s.get("/sessions/~..?every=1", http.StatusOK)), "00000011000011100000100"; got != want {
		t.Errorf("with every transition, the rows are in the lanes %s, want %s", got, want)
	}
	for _, path := range []string{
		"/sessions/nothing", "/sessions/ot*", "/sessions/other?from=9999", "/sessions/nothing/proof",
	} {
		s.get(path, http.StatusNotFound)
	}

	check.Eventually(t, check.Patience, "a certificate covers the session", func() bool {
		return strings.Contains(s.get("/sessions/~..", http.StatusOK), `href="/sessions/~../proof"`)
	})
	trust, err := verify.NewTrust(a.node.Document.Canonical(), "")
	if err != nil {
		t.Fatal(err)
	}
	if v, err := trust.Verify([]byte(s.get("/sessions/~../proof", http.StatusOK))); err != nil || v.Entry.Outcome.Code != pci.Success || v.Entry.Outcome.State != "terminated" {
		t.Errorf("the proof is %+v, %v; want a valid one of the session's last step", v, err)
	}
}

func TestSessionPage_OneProofPerCall(t *testing.T) {
	check.E2E(t)

	a := newSessionWriter(t)
	a.session = "s1"
	s := a.newSite(t)
	head := a.signTransition(fmt.Sprintf("%x", a.node.Document.Digest()), "computing", "region", "a")
	head = a.signTransition(head, "computing")
	a.submitSigned()
	if text := s.get("/sessions/s1", http.StatusOK); strings.Contains(text, "NTU belief") {
		t.Error("the page shows a belief, although no result was reported")
	}

	a.signTransition(head, "computing", "previous", "failed", "meta", map[string]any{"result": "done", "took_ms": 40})
	a.submitSigned()
	text := s.get("/sessions/s1", http.StatusOK)
	expectSubstrings(t, text, "NTU belief", "Opened by ada.builder", "40 ms claimed, done")
	if got, want := submatches(`(?:>|, )([a-z ]+)</text>`, text), []string{"not reported", "failed", "done"}; !slices.Equal(got, want) {
		t.Errorf("the results are %q, want %q", got, want)
	}
}

// TestSessionPage_KeepsLanesAcrossPages: a later page knows the lanes of branches that began on an earlier one.
func TestSessionPage_KeepsLanesAcrossPages(t *testing.T) {
	check.E2E(t)

	a := newSessionWriter(t)
	first := a.openSession("long")
	second := a.signStep("branch", first, map[string]any{"name": "second"})
	third := a.signStep("branch", first, map[string]any{"name": "third"})
	for range 29 {
		second = a.signCall(second)
	}

	a.signCall(third) // the first call of the second page
	a.signCall(first)
	a.signDeniedCall(a.signCall(second))
	a.submitSigned()
	s := a.newSite(t)
	follow := func(text, link string) string {
		t.Helper()
		to := submatches(`href="([^"]*)">`+link+`<`, text)
		if len(to) == 0 {
			t.Fatalf("the page has no link %q", link)
		}
		return s.get(to[0], http.StatusOK)
	}

	start := s.get("/sessions/long", http.StatusOK)
	later := follow(start, "Later")
	expectSubstrings(t, start, "0 entries before this page, 13 after it")
	expectSubstrings(t, later, "120 entries before this page, 0 after it", `"claim">320<`, "with 3 branches")
	if got := lanesOf(later); got != "2013" {
		t.Errorf("the rows of the second page are in the lanes %s, want 2013", got)
	}
	if got, want := lanesOf(follow(later, "Earlier")), lanesOf(start); got != want {
		t.Errorf("the page before the second has the lanes %s, want %s", got, want)
	}

	expectSubstrings(t, follow(start, "Next denial"), "132 entries before", "The call would delete")
	expectSubstrings(t, follow(start, "End"), "13 entries before this page, 0 after it")
}

// BenchmarkLongSession renders the last page of a session with 10,000 steps in 64 branches.
func BenchmarkLongSession(b *testing.B) {
	a := newSessionWriter(b)
	tips := []string{a.openSession("long")}
	for len(tips) < 64 {
		tips = append(tips, a.signStep("branch", tips[0], map[string]any{"name": "worker"}))
	}

	for i := range 2500 {
		tips[i%64] = a.signCall(tips[i%64])
	}

	a.submitSigned()
	h, err := ui.New(ui.Config{Region: a.region})
	if err != nil {
		b.Fatal(err)
	}

	shown := func() bool {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequestWithContext(b.Context(), http.MethodGet, "/sessions/long?before=0&every=1", nil))
		return w.Code == http.StatusOK
	}

	check.Eventually(b, check.Patience, "the index has the session", shown)
	for b.Loop() {
		if !shown() {
			b.Fatal("the page failed")
		}
	}
}

func TestSessionPage_MarksHeldCall(t *testing.T) {
	check.E2E(t)

	s := newRulesRig(t)
	s.submitCall("goodwill", map[string]any{
		"input": map[string]any{"amount": 900}, "amounts": map[string]any{"amount": 900_000_000},
	})
	expectWords(t, s.get("/sessions/s1", http.StatusOK), "requires approval")
}

func TestCallPanel_DoesNotLinkToUnopenedSession(t *testing.T) {
	check.E2E(t)

	s := newRulesRig(t)
	data, err := pci.FromGo(map[string]any{"region": "a", "session": "s1", "tool": "export", "effects": []any{}})
	s.must(err)
	proof, err := s.region.Complete(t.Context(), &client.Payload{Action: action.SessionTransition, Data: data}, s.bot)
	s.must(err)
	receipt, err := s.region.Submit(t.Context(), proof.Submission())
	s.must(err)
	if receipt.Verdict != outcome.Denied || receipt.Index == nil {
		t.Fatalf("the first call has the receipt %+v, want a denial with an entry", receipt)
	}

	s.get("/sessions/s1", http.StatusNotFound)
	for _, list := range []string{"/calls/", "/ledger/"} {
		text := s.get(fmt.Sprint(list, *receipt.Index), http.StatusOK)
		expectWords(t, text, "Session s1")
		if strings.Contains(text, `href="/sessions/s1"`) {
			t.Errorf("the panel in %s links to a session that has no page", list)
		}
	}
}
