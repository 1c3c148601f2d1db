package ui_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/test/kit/check"
)

var (
	sharedNode  *nodetest.Node
	sampleIndex *callindex.Index // two weeks of calls; read-only
)

func TestMain(m *testing.M) {
	os.Exit(runWithSharedNode(m)) //nolint:forbidigo // TestMain has nobody to return an error to
}

func runWithSharedNode(m *testing.M) int {
	var err error
	if sharedNode, err = nodetest.Start(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}

	dir, err := os.MkdirTemp("", "page")
	if err == nil {
		defer os.RemoveAll(dir)
		sampleIndex, err = callindex.Open(context.Background(), filepath.Join(dir, "callindex.db"))
	}
	if err == nil {
		err = fillSample(context.Background(), sampleIndex, time.Now())
	}

	code := 1
	if err == nil {
		code = m.Run()
		err = sampleIndex.Close()
	}
	if err = errors.Join(err, sharedNode.Stop()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return code
}

// site serves the pages of a machine.
type site struct {
	t     *testing.T
	url   string
	index *callindex.Index
}

func newSite(t *testing.T, change func(*ui.Config)) *site {
	t.Helper()
	x, err := callindex.Open(t.Context(), filepath.Join(t.TempDir(), "callindex.db"))
	if err != nil {
		t.Fatal(err)
	}

	c, err := client.New(client.Config{URLs: []string{sharedNode.URL}, RetriesMax: -1, Stale: true})
	if err != nil {
		t.Fatal(err)
	}

	cfg := ui.Config{Region: c, Calls: x, Approvals: newApprovals(time.Now())}
	if change != nil {
		change(&cfg)
	}

	h, err := ui.New(cfg)
	if err != nil {
		t.Fatal(err)
	}

	server := httptest.NewServer(h)
	t.Cleanup(func() {
		server.Close()
		c.Close()
		if err := x.Close(); err != nil {
			t.Error(err)
		}
	})

	return &site{t, server.URL, x}
}

// newSampleSite returns a site with two weeks of calls.
func newSampleSite(t *testing.T) *site {
	t.Helper()
	return newSite(t, func(c *ui.Config) { c.Calls = sampleIndex })
}

func (s *site) do(r *http.Request) (text string, res *http.Response) {
	s.t.Helper()
	c := http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	res, err := c.Do(r)
	if err != nil {
		s.t.Fatal(err)
	}
	defer res.Body.Close()

	body, err := io.ReadAll(res.Body)
	if err != nil {
		s.t.Fatal(err)
	}
	return string(body), res
}

func (s *site) get(path string, status int) string {
	s.t.Helper()
	r, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, s.url+path, nil)
	if err != nil {
		s.t.Fatal(err)
	}
	text, res := s.do(r)
	if res.StatusCode != status {
		s.t.Fatalf("GET %s: %s, want %d\n%s", path, res.Status, status, text)
	}
	return text
}

// rowsOf returns the ids and the classes of the calls in the log.
func rowsOf(text string) (ids, classes []string) {
	for _, m := range regexp.MustCompile(`id="row-([^"]*)" class="([^" ]*)`).FindAllStringSubmatch(text, -1) {
		ids, classes = append(ids, m[1]), append(classes, m[2])
	}
	return ids, classes
}

// TestPages_ShowEmptyState: on the first day there is nothing to show, and each page says so.
func TestPages_ShowEmptyState(t *testing.T) {
	check.E2E(t)

	s := newSite(t, func(c *ui.Config) { c.Approvals = &fakeApprovals{} })
	for path, want := range map[string]string{
		"/":           "No agent has made a call today.",
		"/calls":      "No calls yet.",
		"/approvals":  "No pending approvals.",
		"/network":    "Everything is healthy.",
		"/governance": "No agent has made a call in the past two weeks.",
	} {
		if text := s.get(path, http.StatusOK); !strings.Contains(text, want) {
			t.Errorf("%s does not say %q:\n%s", path, want, text)
		}
	}

	if text := s.get("/network", http.StatusOK); !strings.Contains(text, "is not independent evidence, because its owner could rewrite it") {
		t.Errorf("the page of a single region does not say that its record is not proof:\n%s", text)
	}
}

func TestCallsPage_Filters(t *testing.T) {
	check.E2E(t)

	s := newSampleSite(t)
	start := s.get("/calls", http.StatusOK)
	all, _ := rowsOf(start)
	if len(all) != 100 {
		t.Fatalf("the log has %d calls, want a page of 100", len(all))
	}
	if !strings.Contains(start, `<a href="/calls?effect=production&amp;since=7d">`) {
		t.Error("it takes more than a click to see who touched production")
	}

	for _, c := range []struct{ query, class, command string }{
		{"verdict=denied&since=7d", "is-denied", "bizra log --since 7d --verdict denied -n 100"},
		{"verdict=held", "is-held", "bizra log --verdict held -n 100"},
		{"text=terraform+destr", "is-denied", "bizra log --text &#39;terraform* destr*&#39; -n 100"},
		{"text=verdict:denied+curl", "is-denied", "bizra log --verdict denied --text &#39;curl*&#39; -n 100"},
		{
			"effect=delete+production&verdict=denied", "is-denied",
			"bizra log --verdict denied --effect &#39;delete production&#39; -n 100",
		},
	} {
		text := s.get("/calls?"+c.query, http.StatusOK)
		ids, classes := rowsOf(text)
		if len(ids) == 0 || len(ids) == len(all) {
			t.Errorf("%s selects %d calls of %d", c.query, len(ids), len(all))
		}

		for i, class := range classes {
			if class != c.class {
				t.Errorf("%s: call %s is %q, want %q", c.query, ids[i], class, c.class)
			}
		}

		if !strings.Contains(text, ">"+c.command+"<") {
			t.Errorf("%s: the page does not show the command %s", c.query, c.command)
		}
	}

	for query, want := range map[string]string{
		"effect=production&since=7d":                          `made [0-9]+ matching calls in the past 7 days: <a href="/calls\?agent=ada-workstation.opencode&amp;effect=production&amp;since=7d">ada-workstation.opencode [0-9]+</a>`,
		"effect=production&agent=ada-workstation.copilot-cli": `<h1>One agent made [0-9]+ matching calls?: <a [^>]*>ada-workstation.copilot-cli</a>.</h1>`,
		"text=nothing-like-this":                              `<h1>No agent has made a matching call.</h1>`,
	} {
		if text := s.get("/calls?"+query, http.StatusOK); !regexp.MustCompile(want).MatchString(text) {
			t.Errorf("%s does not say %s:\n%.2000s", query, want, text)
		}
	}

	for _, query := range []string{"verdict=maybe", "since=soon", "before=x"} {
		s.get("/calls?"+query, http.StatusBadRequest)
	}
}

// TestCallsPage_Paginates goes through all pages of the log.
func TestCallsPage_Paginates(t *testing.T) {
	check.E2E(t)

	s := newSampleSite(t)
	seen := map[string]bool{}
	for path := "/calls?since=7d"; path != ""; {
		text := s.get(path, http.StatusOK)
		ids, _ := rowsOf(text)
		for _, id := range ids {
			if seen[id] {
				t.Fatalf("call %s is on two pages", id)
			}
			seen[id] = true
		}

		path = ""
		if m := regexp.MustCompile(`href="([^"]*)">Older<`).FindStringSubmatch(text); m != nil {
			path = strings.ReplaceAll(m[1], "&amp;", "&")
		}
	}

	agents, err := sampleIndex.Agents(t.Context(), wire.CallQuery{Since: time.Now().AddDate(0, 0, -7)})
	if err != nil {
		t.Fatal(err)
	}

	want := 0
	for _, a := range agents {
		want += int(a.Calls)
	}

	if len(seen) != want || want < 200 {
		t.Errorf("the pages have %d calls, the index %d", len(seen), want)
	}
}

// hostileText is a malicious name of an agent, a folder or a command.
const hostileText = "<script>alert(1)</script>\x1b[8m\u202e\" onclick=\"x"

// TestPages_EscapeUntrustedText checks that malicious text in a call is escaped.
func TestPages_EscapeUntrustedText(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	err := s.index.Write(t.Context(), func(w *callindex.Writer) error {
		return w.Add(time.Now(), &callindex.Row{Record: "bad", Row: calls.Row{Call: wire.Call{
			At:       time.Now().UTC().Format(time.RFC3339),
			AgentID:  hostileText,
			Agent:    hostileText,
			Subagent: hostileText,
			Person:   hostileText,
			Host:     hostileText,
			Session:  hostileText,
			Dir:      hostileText,
			Tool:     hostileText,
			Command:  hostileText,
			Verdict:  outcome.Denied,
			Rule:     hostileText,
			Message:  hostileText,
			Part:     "alert",
			Effects:  []effect.Effect{},
		}}})
	})
	if err != nil {
		t.Fatal(err)
	}

	for _, path := range []string{
		"/calls", "/calls/bad", "/governance", "/calls?text=" + url.QueryEscape(hostileText),
		"/calls?session=" + url.QueryEscape(hostileText),
	} {
		text := s.get(path, http.StatusOK)
		if strings.ContainsAny(text, "\x1b\u202e") || strings.Contains(text, "<script>") || strings.Contains(text, `" onclick="`) {
			t.Errorf("%s lets a text of an agent through:\n%s", path, text)
		}
		if !strings.Contains(text, "␛[8m⟨U+202E⟩") {
			t.Errorf("%s does not show what was hidden", path)
		}
	}
}

func TestCallsPage_ShowsCallDetails(t *testing.T) {
	check.E2E(t)

	s := newSampleSite(t)
	ids, _ := rowsOf(s.get("/calls?text=terraform+destroy", http.StatusOK))
	text := s.get("/calls/"+ids[0]+"?verdict=denied", http.StatusOK)
	for _, want := range []string{
		"would delete all data in production permanently", "<mark>destroy</mark>",
		`href="/governance#rule-production-data"`, "Session context",
		`href="/calls?verdict=denied" data-close`,
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the call does not have %q:\n%s", want, text)
		}
	}

	steps := regexp.MustCompile(`<li><a href="/calls/(r[0-9]+)`).FindAllStringSubmatch(text, -1)
	if len(steps) == 0 {
		t.Fatal("no other call of the session is shown")
	}

	s.get("/calls/"+steps[0][1], http.StatusOK)
	s.get("/calls/nothing", http.StatusNotFound)
	s.get("/nothing", http.StatusNotFound)
}

// TestPages_SetContentSecurityPolicy: the browser must load nothing from other origins and run no inline scripts.
func TestPages_SetContentSecurityPolicy(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	for _, path := range []string{"/", "/docs", "/nothing", "/approvals"} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.url+path, nil)
		if err != nil {
			t.Fatal(err)
		}

		text, res := s.do(r)
		policy := res.Header.Get("Content-Security-Policy")
		if !strings.Contains(policy, "default-src 'none'") || !strings.Contains(policy, "frame-ancestors 'none'") || strings.Contains(policy, "unsafe") {
			t.Errorf("%s has the policy %q", path, policy)
		}

		if m := regexp.MustCompile(`(?i)<style|<script>|\sstyle=|\son[a-z]+=|https?://`).FindString(text); m != "" {
			t.Errorf("%s has %q, which the policy forbids", path, m)
		}
	}
}

// The link at the bottom also works with `bizra ui`, which serves no HTTP API.
func TestPages_LinkToAPIDocs(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	for from, to := range map[string]string{"/calls": "/docs", "/docs": "/openapi.json"} {
		if !strings.Contains(s.get(from, http.StatusOK), `href="`+to+`"`) || !strings.Contains(s.get(to, http.StatusOK), "/v1/proofs") {
			t.Errorf("%s does not lead to a description at %s", from, to)
		}
	}
}

// decide submits a decision about a waiting call, as a browser does.
func (s *site) decide(id, step, passphrase string, header http.Header) (string, *http.Response) {
	s.t.Helper()
	form := url.Values{"step": {step}, "passphrase": {passphrase}}
	if call, err := operate.FindPendingCall(newApprovals(time.Now()).calls, id); err == nil {
		form.Set("digest", call.Digest())
	}

	r, err := http.NewRequestWithContext(s.t.Context(), http.MethodPost, s.url+"/approvals/"+id, strings.NewReader(form.Encode()))
	if err != nil {
		s.t.Fatal(err)
	}

	r.Header = http.Header{"Content-Type": {"application/x-www-form-urlencoded"}, "Sec-Fetch-Site": {"same-origin"}}
	for name, values := range header {
		r.Header[name] = values
	}
	return s.do(r)
}

func TestApprovalsPage_ApprovesAndDenies(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	if text := s.get("/approvals", http.StatusOK); !strings.Contains(text, "Two calls are pending") || !strings.Contains(text, "interval &#39;90") {
		t.Fatalf("the page does not show both calls whole:\n%s", text)
	}

	for name, header := range map[string]http.Header{
		"another site":   {"Sec-Fetch-Site": {"cross-site"}},
		"an old browser": {"Sec-Fetch-Site": nil, "Origin": {"http://evil.example"}},
	} {
		if _, res := s.decide("k7f2", "once", correctPassphrase, header); res.StatusCode != http.StatusForbidden {
			t.Errorf("a request from %s is answered %s, want 403", name, res.Status)
		}
	}

	if text, res := s.decide("k7f2", "once", "wrong", nil); res.StatusCode != http.StatusUnprocessableEntity || !strings.Contains(text, "Incorrect passphrase.") || strings.Contains(text, `value="wrong"`) {
		t.Errorf("a wrong passphrase is answered %s:\n%s", res.Status, text)
	}
	if _, res := s.decide("k7f2", "once", correctPassphrase, nil); res.StatusCode != http.StatusSeeOther {
		t.Errorf("the right passphrase is answered %s", res.Status)
	}
	if text := s.get("/approvals", http.StatusOK); !strings.Contains(text, "Approved once") || !strings.Contains(text, "1 call is pending") {
		t.Errorf("the approval is not shown:\n%s", text)
	}
	if _, res := s.decide("m3xk", "deny", correctPassphrase, nil); res.StatusCode != http.StatusSeeOther {
		t.Errorf("a denial is answered %s", res.Status)
	}
	if text, res := s.decide("m3xk", "for", correctPassphrase, nil); res.StatusCode != http.StatusUnprocessableEntity || !strings.Contains(text, "No pending approvals") {
		t.Errorf("approving a call that was denied is answered %s:\n%s", res.Status, text)
	}
}

// TestApprovalsPage_LimitsPassphraseAttempts checks that after several wrong passphrases, the page rejects even the correct one.
func TestApprovalsPage_LimitsPassphraseAttempts(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	for range 5 {
		s.decide("k7f2", "once", "guess", nil)
	}
	if text, res := s.decide("k7f2", "once", correctPassphrase, nil); res.StatusCode != http.StatusUnprocessableEntity || !strings.Contains(text, "Too many incorrect passphrases") {
		t.Errorf("after five guesses the next one is answered %s", res.Status)
	}
}

// TestCallsPage_StreamsNewCalls checks that an open page receives a new call.
func TestCallsPage_StreamsNewCalls(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.url+"/calls", nil)
	if err != nil {
		t.Fatal(err)
	}

	r.Header.Set("Accept", wire.MediaEvents)
	res, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()

	err = s.index.Write(t.Context(), func(w *callindex.Writer) error {
		return w.Add(time.Now(), &callindex.Row{
			Record: "new1",
			Row: calls.Row{Call: wire.Call{
				AgentID: "a",
				Command: "make it so",
				Verdict: outcome.Allowed,
				Effects: []effect.Effect{},
			}},
		})
	})
	if err != nil {
		t.Fatal(err)
	}

	var got strings.Builder
	buffer := make([]byte, 4096)
	for !strings.Contains(got.String(), "make it so") {
		n, err := res.Body.Read(buffer)
		if err != nil {
			t.Fatalf("the stream ended (%v) after %s", err, got.String())
		}
		got.Write(buffer[:n])
	}
}

// TestPages_ShowLocalCallsIfRegionIsDown: the page still shows the calls of this machine.
func TestPages_ShowLocalCallsIfRegionIsDown(t *testing.T) {
	check.E2E(t)

	s := newSite(t, func(c *ui.Config) {
		var err error
		if c.Region, err = client.New(client.Config{URLs: []string{"http://127.0.0.1:1"}, RetriesMax: -1}); err != nil {
			t.Fatal(err)
		}
		c.Unreachable, c.Calls = "Run it.", sampleIndex
	})
	if ids, _ := rowsOf(s.get("/calls", http.StatusOK)); len(ids) != 100 {
		t.Errorf("the log has %d calls", len(ids))
	}
	if text := s.get("/network", http.StatusOK); !strings.Contains(text, "The node is not responding") || !strings.Contains(text, "Run it.") || !strings.Contains(text, `class="count stop"`) {
		t.Errorf("the page Network does not say that the region is away:\n%s", text)
	}
}
