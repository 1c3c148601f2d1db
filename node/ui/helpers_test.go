package ui_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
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

// newRegionSite starts a region, and serves its pages.
func newRegionSite(t *testing.T, change ...func(*federation.Document)) (*site, *nodetest.Node, *client.Client) {
	t.Helper()
	n, err := nodetest.Start(t.Context(), change...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Stop(); err != nil {
			t.Error(err)
		}
	})

	c, err := client.New(client.Config{URLs: []string{n.URL}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return newSite(t, func(cfg *ui.Config) {
		cfg.Region = c
		cfg.Calls = nil
		cfg.Approvals = nil
	}), n, c
}

// newSiteWithResponses serves the pages of a node whose responses to some paths are replaced.
func newSiteWithResponses(t *testing.T, node string, responses map[string]any) *site {
	t.Helper()
	target, err := url.Parse(node)
	if err != nil {
		t.Fatal(err)
	}

	mux := http.NewServeMux()
	mux.Handle("/", httputil.NewSingleHostReverseProxy(target))
	for path, v := range responses {
		mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", wire.MediaJSON)
			if err := json.NewEncoder(w).Encode(v); err != nil {
				t.Error(err)
			}
		})
	}

	proxy := httptest.NewServer(mux)
	t.Cleanup(proxy.Close)
	c, err := client.New(client.Config{URLs: []string{proxy.URL}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return newSite(t, func(cfg *ui.Config) { cfg.Region = c })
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

// post sends a form from a page of this site, or of another one, and returns the resulting page.
func (s *site) post(path, from, search string, status int) string {
	s.t.Helper()
	r, err := http.NewRequestWithContext(s.t.Context(), http.MethodPost, s.url+path, strings.NewReader(url.Values{"text": {search}}.Encode()))
	if err != nil {
		s.t.Fatal(err)
	}

	r.Header = http.Header{"Content-Type": {"application/x-www-form-urlencoded"}, "Sec-Fetch-Site": {from}}
	text, res := s.do(r)
	if res.StatusCode != status {
		s.t.Fatalf("POST %s from %s: %s, want %d\n%s", path, from, res.Status, status, text)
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

// hostileText is a malicious name of an agent, a directory or a command.
const hostileText = "<script>alert(1)</script>\x1b[8m\u202e\" onclick=\"x"

// withoutTags returns the words of a page.
func withoutTags(text string) string {
	return strings.Join(strings.Fields(html.UnescapeString(regexp.MustCompile(`<[^>]*>`).ReplaceAllString(text, " "))), " ")
}

// visibleText returns the text of a page without its tags.
func visibleText(text string) string {
	return strings.Join(strings.Fields(html.UnescapeString(regexp.MustCompile(`<[^>]*>`).ReplaceAllString(strings.ReplaceAll(text, "</b><", "</b> <"), ""))), " ")
}

func expectWords(t *testing.T, text string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if got := withoutTags(text); !strings.Contains(got, want) {
			t.Errorf("the page does not say %q:\n%s", want, got)
		}
	}
}

func expectSubstrings(t *testing.T, text string, wanted ...string) {
	t.Helper()
	for _, want := range wanted {
		if !strings.Contains(text, want) {
			t.Errorf("the page has no %q:\n%.6000s", want, text)
		}
	}
}

func submatches(pattern, text string) (found []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, html.UnescapeString(m[1]))
	}
	return found
}
