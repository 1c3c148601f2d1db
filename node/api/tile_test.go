package api_test

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/protocol/certificate"
)

func TestCheckpoint(t *testing.T) {
	f, r := newCertifiedBackend(t)
	s, _ := newServer(t, f, api.Config{})
	w := doRequest(s, "GET", "/checkpoint", "")
	if w.Code != 200 || w.Header().Get("Content-Type") != "text/plain; charset=utf-8" || w.Header().Get("Cache-Control") != "no-cache" {
		t.Fatalf("GET /checkpoint: got %d %v, want 200, plain text and no-cache", w.Code, w.Header())
	}
	if c, err := certificate.NewClient(r.Document()).Verify(w.Body.Bytes()); err != nil || c.Checkpoint().Size != f.certifiedSize || !strings.Contains(w.Body.String(), "witness") {
		t.Errorf("checkpoint %+v: %v", c, err)
	}

	f.region, f.certifiedSize = nil, 0
	p := expectRecordedProblem(t, doRequest(s, "GET", "/checkpoint", ""), 404)
	if !strings.Contains(p.Detail, "no certificate yet") {
		t.Errorf("problem %+v", p)
	}

	expectRecordedProblem(t, doRequest(s, "GET", "/checkpoint?x=1", ""), 400)
	expectRecordedProblem(t, doRequest(s, "POST", "/checkpoint", ""), 405)
}

func TestTiles(t *testing.T) {
	f, r := newCertifiedBackend(t)
	size, err := r.View().Ledger().Size()
	if err != nil || size < 2*256+64 || f.certifiedSize != size-1 {
		t.Fatalf("%d entries of which %d are attested: %v", size, f.certifiedSize, err)
	}

	s, _ := newServer(t, f, configWithOriginLine())
	last := size - 512
	token := "Bearer " + readerToken
	for _, tt := range []struct {
		path   string
		status int
		cache  string
		length int // 0: any
	}{
		{"/tile/0/000", 200, "public, max-age=31536000, immutable", 256 * 32},
		{"/tile/0/001.p/3", 200, "public, max-age=31536000, immutable", 3 * 32},
		{"/tile/1/000.p/2", 200, "public, max-age=31536000, immutable", 2 * 32},
		{
			torchwood.TilePath(tlog.Tile{H: 8, L: 0, N: 2, W: int(last - 1)}), 200,
			"public, max-age=31536000, immutable", 0,
		},
		{torchwood.TilePath(tlog.Tile{H: 8, L: 0, N: 2, W: int(last)}), 200, "no-store", 0},
		{torchwood.TilePath(tlog.Tile{H: 8, L: 0, N: 2, W: int(last + 1)}), 404, "", 0},
		{"/tile/1/000.p/3", 404, "", 0},
		{"/tile/1/000", 404, "", 0},
		{"/tile/entries/001", 200, "private, max-age=31536000, immutable", 0},
		{torchwood.TilePath(tlog.Tile{H: 8, L: -1, N: 2, W: int(last)}), 200, "no-store", 0},
		{"/tile/entries/999", 404, "", 0},
		{"/tile/entries/x999/x999/999", 404, "", 0},
		{"/tile/0/0", 404, "", 0},
		{"/tile/0/000.p/256", 404, "", 0},
		{"/tile/0/000.p/0", 404, "", 0},
		{"/tile/-1/000", 404, "", 0},
		{"/tile/data/000", 404, "", 0},
		{"/tile/64/000", 404, "", 0},
		{"/tile/63/000", 404, "", 0},
		{"/tile/8/0/000", 404, "", 0},
		{"/tile/", 404, "", 0},
		{"/tile/0/000?x=1", 400, "", 0},
	} {
		if !strings.HasPrefix(tt.path, "/") {
			tt.path = "/" + tt.path
		}

		w := doRequest(s, "GET", tt.path, "", "Authorization", token)
		if tt.status != 200 {
			expectRecordedProblem(t, w, tt.status)
			continue
		}
		if w.Code != 200 || w.Header().Get("Content-Type") != "application/octet-stream" || w.Header().Get("Cache-Control") != tt.cache ||
			tt.length > 0 && w.Body.Len() != tt.length {
			t.Errorf("%s: %d %v, %d bytes", tt.path, w.Code, w.Header(), w.Body.Len())
		}
	}

	if w := doRequest(s, "HEAD", "/tile/0/000", ""); w.Code != 200 || w.Body.Len() != 0 || w.Header().Get("Content-Length") != "8192" {
		t.Errorf("HEAD: %d %v", w.Code, w.Header())
	}

	expectRecordedProblem(t, doRequest(s, "POST", "/tile/0/000", ""), 405)
	f.expectViewsClosed(t)
}

// TestTiles_EntriesRequireReader: entries need the role reader. With open registration, everybody may read tiles of
// hashes.
func TestTiles_EntriesRequireReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := newCertifiedBackend(t)
		s, _ := newServer(t, f, configWithOriginLine())
		token := "Bearer " + readerToken
		for name, tt := range map[string]struct {
			header string
			status int
		}{
			"none":             {"", 401},
			"another scheme":   {"Basic dXNlcjpwYXNz", 401},
			"no token":         {"Bearer", 401},
			"garbage":          {"Bearer x.y.z", 401},
			"a key":            {bearer(fsmtest.Key("other"), time.Hour), 403},
			"a reader":         {token, 200},
			"in small letters": {"bearer" + strings.TrimPrefix(token, "Bearer"), 200},
		} {
			w := doRequest(s, "GET", "/tile/entries/000", "", "Authorization", tt.header)
			if tt.status == 200 {
				if w.Code != 200 {
					t.Errorf("%s: %d %s, want 200", name, w.Code, w.Body)
				}
				continue
			}

			p := expectRecordedProblem(t, w, tt.status)
			if challenge := w.Header().Get("WWW-Authenticate"); (challenge == `Bearer realm="bizra"`) != (tt.status == 401) {
				t.Errorf("%s: WWW-Authenticate %q", name, challenge)
			}
			if bytes.Contains(w.Body.Bytes(), []byte("session.branch")) {
				t.Errorf("%s: it shows entries: %+v", name, p)
			}
		}

		f.revoked.Store(true)
		expectRecordedProblem(t, doRequest(s, "GET", "/tile/entries/000", "", "Authorization", token), 401)
		if w := doRequest(s, "GET", "/tile/0/000", ""); w.Code != 200 {
			t.Errorf("a tile of hashes: %d", w.Code)
		}

		open, _ := newServer(t, f, api.Config{Open: true})
		if w := doRequest(open, "GET", "/tile/entries/000", ""); w.Code != 200 || w.Header().Get("Cache-Control") != "public, max-age=31536000, immutable" {
			t.Errorf("where entries are open: %d %v", w.Code, w.Header())
		}

		// The zero configuration opens nothing.
		closed, _ := newServer(t, f, api.Config{})
		expectRecordedProblem(t, doRequest(closed, "GET", "/tile/entries/000", "", "Authorization", token), 401)
	})
}

// tokenTransport sends a reader token with each request.
type tokenTransport struct{ token string }

func (c tokenTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Authorization", c.token)
	return http.DefaultTransport.RoundTrip(r)
}

// TestTiles_ReadableByTorchwood reads checkpoint and ledger with torchwood's client, and checks every entry against the
// certified root.
func TestTiles_ReadableByTorchwood(t *testing.T) {
	f, r := newCertifiedBackend(t)
	s, _ := newServer(t, f, configWithOriginLine())
	srv := httptest.NewServer(s.Handler())
	defer srv.Close()

	fetcher, err := torchwood.NewTileFetcher(srv.URL, torchwood.WithHTTPClient(&http.Client{
		Transport: tokenTransport{"Bearer " + readerToken},
	}))
	if err != nil {
		t.Fatal(err)
	}

	text, err := fetcher.ReadEndpoint(t.Context(), "checkpoint")
	if err != nil {
		t.Fatal(err)
	}

	policy, err := certificate.Policy(r.Document(), "a")
	if err != nil {
		t.Fatal(err)
	}

	checkpoint, _, err := torchwood.VerifyCheckpoint(text, policy)
	if err != nil {
		t.Fatal(err)
	}

	c, err := torchwood.NewClient(fetcher)
	if err != nil {
		t.Fatal(err)
	}

	read := int64(0)
	for i, entry := range c.AllEntries(t.Context(), checkpoint.Tree, 0) {
		want, err := r.View().Ledger().Entry(i)
		if err != nil || i != read || !bytes.Equal(entry, want) {
			t.Fatalf("entry %d: %q: %v", i, entry, err)
		}
		read++
	}

	if err := c.Err(); err != nil || read != f.certifiedSize {
		t.Errorf("%d of %d entries were read: %v", read, f.certifiedSize, err)
	}
}

// TestTiles_LimitResponseMemory checks the memory limit for bundles that are being sent.
func TestTiles_LimitResponseMemory(t *testing.T) {
	f, _ := newCertifiedBackend(t)
	s, reg := newServer(t, f, api.Config{Open: true, BundlesBytesMax: 256 * 65537})
	block := make(chan struct{})
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.Handler().ServeHTTP(blockingWriter{w, block}, r)
	}))
	defer srv.Close()

	bundle := doRequest(s, "GET", "/tile/entries/000", "").Body.Len()
	fits := 256 * 65537 / bundle
	statuses := make(chan int, 2*fits)
	plain := &http.Client{Transport: &http.Transport{DisableCompression: true}}
	for range fits + 8 {
		go func() {
			res, err := plain.Get(srv.URL + "/tile/entries/000")
			if err != nil {
				statuses <- 0
				return
			}
			_ = res.Body.Close()
			statuses <- res.StatusCode
		}()
	}

	for i := range 8 { // the others hang, so requests without room are refused
		if status := <-statuses; status != http.StatusTooManyRequests {
			t.Errorf("response %d: %d", i, status)
		}
	}

	close(block)
	for range fits {
		if status := <-statuses; status != http.StatusOK {
			t.Errorf("one that fits: %d", status)
		}
	}

	if w := doRequest(s, "GET", "/tile/entries/000", ""); w.Code != 200 {
		t.Errorf("afterward: %d: memory was not given back", w.Code)
	}
	if n := labeledCounterValue(t, reg, "bizra_http_rejected_total", "limit", "bundles"); n != 8 {
		t.Errorf("%v were counted as turned away", n)
	}
}

// blockingWriter writes large responses only when the test allows it.
type blockingWriter struct {
	http.ResponseWriter
	block chan struct{}
}

func (s blockingWriter) Write(b []byte) (int, error) {
	if len(b) > 4096 {
		<-s.block
	}
	return s.ResponseWriter.Write(b)
}

// TestTiles_EncodedPathsReturnNoEntries: an encoded slash selects the route of the hashes, which needs a lower role
// than that of the entries.
func TestTiles_EncodedPathsReturnNoEntries(t *testing.T) {
	withTokens, secrets := configWithTokens()
	for who, c := range map[string]struct {
		cfg     api.Config
		headers []string
	}{
		"nobody, at a node with open registration": {configWithOriginLine(), nil},
		"the role agent": {
			withTokens, []string{"Authorization", "Bearer " + secrets[auth.Agent]},
		},
	} {
		s, _ := newServer(t, &fakeBackend{certifiedSize: 40}, c.cfg)
		if w := doRequest(s, "GET", "/tile/0/000.p/8", "", c.headers...); w.Code != http.StatusOK {
			t.Fatalf("%s: the hashes have status %d, want 200", who, w.Code)
		}

		for _, path := range []string{
			"/tile/entries/000.p/8", "/tile/entries%2F000.p/8", "/tile/entries%2f000.p%2F8", "/tile/%65ntries/000.p/8",
			"/tile/%65ntries%2F000.p/8",
		} {
			if w := doRequest(s, "GET", path, "", c.headers...); w.Code == http.StatusOK {
				t.Errorf("%s reads %d bytes at %s", who, w.Body.Len(), path)
			}
		}
	}
}

// An encoded slash selects the route of the hashes, whose handler must not return entries.
func TestTiles_EncodedSlashReturnsNoEntries(t *testing.T) {
	withTokens, secrets := configWithTokens()
	for name, c := range map[string]struct {
		cfg     api.Config
		headers []string
	}{
		"nobody, at a node with open registration": {configWithOriginLine(), nil},
		"the role agent": {
			withTokens, []string{"Authorization", "Bearer " + secrets[auth.Agent]},
		},
	} {
		s, _ := newServer(t, &fakeBackend{certifiedSize: 40}, c.cfg)
		if w := doRequest(s, "GET", "/tile/entries%2F000.p/8", "", c.headers...); w.Code == http.StatusOK {
			t.Errorf("%s reads %d bytes of entries, with Cache-Control: %s",
				name, w.Body.Len(), w.Header().Get("Cache-Control"))
		}
	}
}

// TestReportBackup_RejectsCrossOrigin sends what a form of another site does. It would silence the alert for old
// backups.
func TestReportBackup_RejectsCrossOrigin(t *testing.T) {
	s, _ := newServer(t, &fakeBackend{}, api.Config{Open: true})
	for site, want := range map[string]int{"": http.StatusOK, "cross-site": http.StatusForbidden} {
		if w := doRequest(s, http.MethodPost, "/v1/backups", "", "Sec-Fetch-Site", site); w.Code != want {
			t.Errorf("with Sec-Fetch-Site %q: %d, want %d", site, w.Code, want)
		}
	}
}

func TestReportBackup_RequiresOperatorOrBackupReader(t *testing.T) {
	cfg, secrets := configWithTokens()
	s, _ := newServer(t, &fakeBackend{}, cfg)
	for token, want := range map[string]int{
		secrets[auth.Reader]: http.StatusForbidden, secrets[auth.Approver]: http.StatusForbidden,
		secrets[auth.Operator]: http.StatusOK, backupToken: http.StatusOK,
	} {
		if w := (visitor{token: token}).send(s, http.MethodPost, "/v1/backups", ""); w.Code != want {
			t.Errorf("%s gets %d %s, want %d", token, w.Code, w.Body, want)
		}
	}
}

func TestReportAudit_SetsOnlyItsOwnSeries(t *testing.T) {
	cfg, secrets := configWithTokens()
	s, _ := newServer(t, &fakeBackend{}, cfg)
	for _, c := range []struct {
		token, path string
		want        int
	}{
		{secrets[auth.Reader], "node/passed", http.StatusForbidden},
		{backupToken, "disk/passed", http.StatusBadRequest},
		{backupToken, "node/failed", http.StatusOK},
	} {
		if w := (visitor{token: c.token}).send(s, http.MethodPost, "/v1/audits/"+c.path, ""); w.Code != c.want {
			t.Errorf("%s gets %d %s, want %d", c.path, w.Code, w.Body, c.want)
		}
	}

	metrics := visitor{token: backupToken}.send(s, http.MethodGet, "/metrics", "").Body.String()
	for _, want := range []string{`{result="failed",source="node"} 1`, `{result="passed",source="node"} 0`} {
		if !strings.Contains(metrics, "bizra_audit_timestamp_seconds"+want) {
			t.Errorf("the metrics lack %s", want)
		}
	}
}
