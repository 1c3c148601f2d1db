package ui_test

import (
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// author signs the steps of a session ahead, and sends them to a node of its own.
type author struct {
	testing.TB
	*fsmtest.Sender
	node    *nodetest.Node
	region  *client.Client
	session string
	signed  [][]byte
	refused int // steps in signed that the region must refuse
}

func newAuthor(tb testing.TB, change ...func(*federation.Document)) *author {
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

	return &author{
		TB:     tb,
		Sender: (&fsmtest.Federation{Document: n.Document}).Agent("ada.builder", 0),
		node:   n,
		region: c,
	}
}

// step signs a step that builds on a head, and returns its own head.
func (a *author) step(action, on string, data map[string]any) string {
	a.NowMillis, data["session"] = time.Now().UnixMilli(), a.session
	proof := a.Sign("session."+action, data, on)
	if a.signed = append(a.signed, proof.Canonical()); len(a.signed) == 200 {
		a.send()
	}
	return fmt.Sprintf("%x", proof.Digest())
}

func (a *author) open(id string) string {
	a.session = id
	return a.to(a.step("open", "", map[string]any{"region": a.node.Document.Regions[0].Name}), "active")
}

func (a *author) to(on, state string, more ...any) string {
	return a.step("transition", on, fsmtest.Transition(a.session, state, more...))
}

// call signs four steps that lead from the state active back to it.
func (a *author) call(on string) string {
	return a.to(a.to(a.to(a.to(on, "computing"), "validated", "spent", map[string]any{"tokens": 10}), "committed"), "active")
}

func (a *author) refuse(on string) {
	a.refused++
	a.to(on, "computing", "effects", []any{
		map[string]any{"does": "delete", "what": "files", "where": "home", "whole": true, "lost": true},
	})
}

func (a *author) send() {
	a.Helper()
	results, err := a.region.SubmitAll(a.Context(), a.signed)
	results = slices.DeleteFunc(results, func(r wire.ProofResult) bool { return r.Err() == nil })
	if err != nil || len(results) != a.refused {
		for _, r := range results[:min(len(results), 3)] {
			a.Log(r.Err())
		}
		a.Fatalf("the region denied %d steps (%v), want %d", len(results), err, a.refused)
	}
	a.signed, a.refused = nil, 0
}

func (a *author) site(t *testing.T) *site {
	t.Helper()
	return newSite(t, func(cfg *ui.Config) {
		cfg.Region = a.region
		cfg.Calls = nil
		cfg.Approvals = nil
	})
}

func matches(pattern, text string) (found []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, html.UnescapeString(m[1]))
	}
	return found
}

// lanesOf returns a digit for each row of a session's page: the rank of its lane among those with a row.
func lanesOf(text string) (lanes string) {
	xs := matches(`<circle class="[^"]*" cx="([0-9.]+)%" cy="[0-9.]+%" r="4"`, text)
	sorted := slices.Compact(slices.Sorted(slices.Values(xs)))
	for _, x := range xs {
		lanes += fmt.Sprint(slices.Index(sorted, x))
	}
	return lanes
}

func wantTexts(t *testing.T, text string, wanted ...string) {
	t.Helper()
	for _, want := range wanted {
		if !strings.Contains(text, want) {
			t.Errorf("the page has no %q:\n%.6000s", want, text)
		}
	}
}

// TestSessionPage draws a session with every kind of step. Its id is one that a browser would resolve.
func TestSessionPage(t *testing.T) {
	check.E2E(t)

	a := newAuthor(t)
	s := a.site(t)
	wantTexts(t, s.get("/sessions", http.StatusOK), "No agent has opened a session", "bizra dev --traffic")
	a.open("--node")
	a.open("other")
	main := a.call(a.open(".."))
	side := a.step("branch", main, map[string]any{"name": "<tests>"})
	side, main = a.to(side, "computing"), a.call(main) // the result of the first call comes after the second call
	side = a.to(a.to(a.to(side, "validated", "meta", map[string]any{"took_ms": 7_200_000}), "committed"), "active")
	merged := a.step("merge", side, map[string]any{"heads": []any{main, side}})
	failed := a.to(a.to(a.to(a.to(merged, "computing"), "failed", "observation", 0), "recovered"), "active")
	a.refuse(failed)
	a.to(a.step("rollback", failed, map[string]any{"ancestor": merged, "reason": "It rounds twice."}), "terminated")
	a.send()

	list := s.get("/sessions", http.StatusOK)
	if got := matches(`class="cmd"><a href="([^"]*)"`, list); !slices.Equal(got, []string{"/sessions/~..", "/sessions/other", "/sessions/--node"}) {
		t.Errorf("the list has %q, want the most recently active session first", got)
	}
	if got := matches(`id="row-([^"]*)"`, s.get("/sessions?text=ot", http.StatusOK)); !slices.Equal(got, []string{"other"}) {
		t.Errorf("a search for the beginning of an id finds %q", got)
	}
	wantTexts(t, s.get("/sessions/--node", http.StatusOK), " -- --node</code>") // no id becomes an option of the command
	text := s.get("/sessions/~..", http.StatusOK)
	wantTexts(t, text, "ended after", "1 step failed", "1 rollback occurred", "1 step was denied", "22 steps. Calls: 4 of 1,134 (macro)", "1 of 4 calls failed", `"claim">20<`, "Branch “&lt;tests&gt;”",
		"Merge of 2 tips", "Rollback to entry", "It rounds twice.", "failed</text>", ": would delete", ">3 of 1,134", " claimed, done<")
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

func TestSessionPageWithOneProofForEachCall(t *testing.T) {
	check.E2E(t)

	a := newAuthor(t)
	a.session = "s1"
	s := a.site(t)
	head := a.to(fmt.Sprintf("%x", a.node.Document.Digest()), "computing", "region", "a")
	head = a.to(head, "computing")
	a.send()
	if text := s.get("/sessions/s1", http.StatusOK); strings.Contains(text, "NTU belief") {
		t.Error("the page shows a belief, although no result was reported")
	}

	a.to(head, "computing", "previous", "failed", "meta", map[string]any{"result": "done", "took_ms": 40})
	a.send()
	text := s.get("/sessions/s1", http.StatusOK)
	wantTexts(t, text, "NTU belief", "Opened by ada.builder", "40 ms claimed, done")
	if got, want := matches(`(?:>|, )([a-z ]+)</text>`, text), []string{"not reported", "failed", "done"}; !slices.Equal(got, want) {
		t.Errorf("the results are %q, want %q", got, want)
	}
}

// TestMissedTip: a step on an old head has a good signature.
func TestMissedTip(t *testing.T) {
	check.E2E(t)

	a := newAuthor(t)
	old := a.open("s1")
	a.to(old, "computing")
	a.to(old, "computing")
	a.refused++
	a.send()
	wantTexts(t, readable(a.site(t).get("/ledger", http.StatusOK)), "Envelope 0 refused", "1 out of date")
}

// TestPagesOfALongSession: a later page knows the lanes of branches that began on an earlier one.
func TestPagesOfALongSession(t *testing.T) {
	check.E2E(t)

	a := newAuthor(t)
	first := a.open("long")
	second := a.step("branch", first, map[string]any{"name": "second"})
	third := a.step("branch", first, map[string]any{"name": "third"})
	for range 29 {
		second = a.call(second)
	}

	a.call(third) // the first call of the second page
	a.call(first)
	a.refuse(a.call(second))
	a.send()
	s := a.site(t)
	follow := func(text, link string) string {
		t.Helper()
		to := matches(`href="([^"]*)">`+link+`<`, text)
		if len(to) == 0 {
			t.Fatalf("the page has no link %q", link)
		}
		return s.get(to[0], http.StatusOK)
	}

	start := s.get("/sessions/long", http.StatusOK)
	later := follow(start, "Later")
	wantTexts(t, start, "0 entries before this page, 13 after it")
	wantTexts(t, later, "120 entries before this page, 0 after it", `"claim">320<`, "with 3 branches")
	if got := lanesOf(later); got != "2013" {
		t.Errorf("the rows of the second page are in the lanes %s, want 2013", got)
	}
	if got, want := lanesOf(follow(later, "Earlier")), lanesOf(start); got != want {
		t.Errorf("the page before the second has the lanes %s, want %s", got, want)
	}

	wantTexts(t, follow(start, "Next denial"), "132 entries before", ": would delete")
	wantTexts(t, follow(start, "End"), "13 entries before this page, 0 after it")
}

// BenchmarkLongSession renders the last page of a session with 10,000 steps in 64 branches.
func BenchmarkLongSession(b *testing.B) {
	a := newAuthor(b)
	tips := []string{a.open("long")}
	for len(tips) < 64 {
		tips = append(tips, a.step("branch", tips[0], map[string]any{"name": "worker"}))
	}

	for i := range 2500 {
		tips[i%64] = a.call(tips[i%64])
	}

	a.send()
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
