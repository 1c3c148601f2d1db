package ui_test

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/test/kit/check"
)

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

func TestMenu_MarksCurrentPage(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	for path, want := range map[string]string{
		"/": "/calls", "/ledger": "/calls", "/approvals": "/approvals", "/sessions": "/sessions",
		"/governance": "/governance", "/agents": "/agents", "/network": "/network", "/verify": "/verify",
		"/market": "/market", "/models": "/models", "/memory": "/memory", "/docs": "/docs",
	} {
		got := submatches(`href="([^"]*)" aria-current="page"`, s.get(path, http.StatusOK))
		check.Equal(t, got, []string{want})
	}
}

func TestPages_DoNotLogCanceledRequest(t *testing.T) {
	check.E2E(t)

	var log strings.Builder
	region := check.Must(client.New(client.Config{URLs: []string{"http://127.0.0.1:1"}, RetriesMax: -1}))
	pages := check.Must(ui.New(ui.Config{Region: region, Log: slog.New(slog.NewTextHandler(&log, nil))}))

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	pages.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodGet, "/sessions", nil))
	check.Equal(t, log.String(), "")
}

// The link in the menu also works with `bizra ui`, which serves no HTTP API.
func TestPages_LinkToAPIDocs(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	for from, to := range map[string]string{"/calls": "/docs", "/docs": "/openapi.json"} {
		if !strings.Contains(s.get(from, http.StatusOK), `href="`+to+`"`) || !strings.Contains(s.get(to, http.StatusOK), "/v1/proofs") {
			t.Errorf("%s does not lead to a description at %s", from, to)
		}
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
	expectWords(t, s.get("/sessions", http.StatusBadGateway), "status is unknown. Run it.", "connection refused")
}

// Many empty lines would push the rest of a command out of view.
func TestPages_ShowWhatCommandTriesToHide(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	check.NoError(t, s.index.Write(t.Context(), func(w *callindex.Writer) error {
		return w.Add(time.Now(), &callindex.Row{Record: "bad", Row: calls.Row{Call: wire.Call{
			At: "2020-03-02T23:30:00Z", Tool: "Bash", Verdict: outcome.Allowed, Effects: []effect.Effect{},
			Command: "ls\x7f" + strings.Repeat("\n", 41) + "rm x",
		}}})
	}))
	expectWords(t, s.get("/calls/bad", http.StatusOK), "ls␡", "(40 empty lines)")
}

func TestPages_NamePeriodOfFilter(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	for _, path := range []string{"/ledger?", "/calls?agent=bot&"} {
		expectWords(t, s.get(path+"since=2020-03-01&until=2020-03-02", http.StatusOK), "since 2020-03-01 until 2020-03-02")
		expectWords(t, s.get(path+"since=1h", http.StatusOK), "in the past hour")
	}
}

func TestPages_UseTimeZoneOfBrowser(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	r := check.Must(http.NewRequestWithContext(t.Context(), http.MethodGet, s.url+"/calls", nil))
	r.Header.Set("Cookie", "zone=Asia/Kathmandu")
	text, _ := s.do(r)
	expectSubstrings(t, text, `="345"`) // minutes east of UTC
}

func TestStatic_IsCachedOnlyWithCurrentVersion(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	current := submatches(`(/static/app\.css\?v=\w+)`, s.get("/calls", http.StatusOK))[0]
	for path, want := range map[string]bool{current: true, "/static/app.css?v=old": false} {
		_, res := s.do(check.Must(http.NewRequestWithContext(t.Context(), http.MethodGet, s.url+path, nil)))
		if got := res.Header.Get("Cache-Control"); strings.Contains(got, "immutable") != want {
			t.Errorf("%s: %q, want it immutable: %t", path, got, want)
		}
	}
}
