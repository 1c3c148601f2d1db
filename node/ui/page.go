// Package ui serves the web UI, which shows the audit log, pending approvals and region health.
//
// It reads all data through package client, so the same pages work in a node and in `bizra ui` on any machine. Every
// page works without JavaScript and has its own URL. JavaScript is used only to avoid page reloads and show new calls.
//
// All text from agents is untrusted. The templates escape it, and [revealHiddenCharacters] replaces characters that
// would hide or reorder text.
package ui

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"errors"
	"html/template"
	"io/fs"
	"log/slog"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/ui/theme"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

//go:embed templates static
var files embed.FS

// Calls reads the calls of agents. The index of package callindex and the client of a region implement it.
type Calls interface {
	List(ctx context.Context, q wire.CallQuery) (*wire.CallPage, error)
	// Get returns an error that matches [wire.ErrNotFound] if there is no such call.
	Get(ctx context.Context, id string) (*wire.Call, error)
	Agents(ctx context.Context, q wire.CallQuery) (*wire.CallingAgents, error)
	VerdictCounts(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.CallCount, error)
	Counts(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.CallCount, error)
	Scores(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.AverageScores, error)
}

// Config configures a [Handler].
type Config struct {
	Region *client.Client // client for a node of the region; it should give up quickly
	// Status reads the status of the node, which all users share. Its rights must not depend on the user. If it is nil,
	// Region does that.
	Status *client.Client
	// Calls reads the calls of this machine, with their commands. If it is nil, the pages show the region's calls.
	Calls Calls
	// Approvals decides about waiting calls with a person's key. If it is nil, the pages only list the region's.
	Approvals Approvals
	// NoPassphrase says that this key needs none, for example because an SSH agent has it.
	NoPassphrase bool
	// Backends lists the backends of this machine's gateway. It may be nil.
	Backends func(ctx context.Context) ([]Backend, error)
	// Memories has the memories of this machine's owner. If it is nil, the pages show the region's, and the command
	// that forgets one.
	Memories Memories
	// OwnRules returns the person's layer of rules on this machine. It may be nil.
	OwnRules func() []effect.Rule
	// RegionPort returns the port on this host with the pages of another region, or "". It may be nil.
	RegionPort func(region string) string
	// LogFlags contains the options with which `bizra log` lists the same calls, such as "--node http://10.0.0.7:8420".
	// If it is empty and Calls is nil, the pages use the address in the request, unless the visitor has signed in.
	LogFlags string
	// Document is the path of the federation document on the user's machine, if known.
	Document string
	// Unreachable tells the user what to do if the node does not respond.
	Unreachable string
	// SignedIn reports whether the browser has a cookie that POST /logout removes. It may be nil.
	SignedIn func(r *http.Request) bool
	Log      *slog.Logger
}

// Handler serves the pages. Only the paths in [Paths] must be routed to it.
type Handler struct {
	cfg     Config
	mux     *http.ServeMux
	safe    http.Handler // mux with protection against cross-site requests
	pages   map[string]*template.Template
	version string // of the static files
	region  statusCache
	tries   passphraseLimiter
	badge   atomic.Pointer[badge]

	confirmations confirmations
}

// Paths returns the patterns for a [http.ServeMux].
func Paths() []string {
	return []string{
		"/{$}", "/calls", "/calls/", "/approvals", "/approvals/", "/memory", "/memory/", "/agents",
		"/ledger", "/ledger/", "/sessions", "/sessions/", "/governance", "/market", "/models", "/verify", "/verify/",
		"/network", "/network/", "/docs", "/static/",
	}
}

// New returns a handler.
func New(cfg Config) (*Handler, error) {
	if cfg.Region == nil {
		return nil, errors.New("page: Region is required")
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.RegionPort == nil {
		cfg.RegionPort = func(string) string { return "" }
	}

	handler := &Handler{
		cfg:    cfg,
		mux:    http.NewServeMux(),
		pages:  map[string]*template.Template{},
		region: statusCache{region: cmp.Or(cfg.Status, cfg.Region)},

		confirmations: confirmations{byKey: map[string]confirmation{}},
	}

	handler.parseTemplates()

	for pattern, v := range map[string]view{
		"GET /{$}":            handler.showHome,
		"GET /ledger":         handler.showLedger,
		"GET /ledger/{id}":    handler.showLedger,
		"GET /calls":          handler.showCalls,
		"GET /calls/{id}":     handler.showCalls,
		"GET /approvals":      handler.showApprovals,
		"GET /approvals/{id}": handler.showApprovals,
		"GET /network":        handler.showNetwork,
		"GET /sessions":       handler.showSessions,
		"GET /sessions/{id}":  handler.showSession,
		"GET /governance":     handler.showGovernance,
		"GET /agents":         handler.showAgents,
		"GET /market":         handler.showMarket,
		"GET /models":         handler.showModels,
		"GET /memory":         handler.showMemory,
		"GET /memory/{id}":    handler.showMemory,
		"POST /memory":        handler.showMemory,
		"POST /memory/{id}":   handler.showMemory,
		"GET /verify":         handler.showVerify,
		"GET /":               func(*request) (*content, error) { return nil, errNoPage },
	} {
		handler.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) { handler.serve(w, r, v) })
	}

	handler.mux.HandleFunc("GET /calls/{id}/proof", handler.serveBundle)
	handler.mux.HandleFunc("GET /ledger/{id}/proof", handler.serveBundle)
	handler.mux.HandleFunc("GET /network/evidence/{region}", handler.serveEvidence)
	handler.mux.HandleFunc("GET /sessions/{id}/proof", handler.serveBundle)
	handler.mux.HandleFunc("GET /verify/federation.json", handler.serveFederationDocument)
	handler.mux.HandleFunc("POST /approvals/{id}", handler.handleDecision)
	handler.mux.HandleFunc("POST /memory/{id}/forget", handler.handleForget)
	handler.mux.HandleFunc("GET /docs", handler.docsHandler())
	handler.mux.HandleFunc("GET /openapi.json", serveOpenAPI)
	handler.mux.HandleFunc("GET /static/{file}", handler.serveStatic)

	// Anybody may ask for static files, so no path below them leads to a page.
	handler.mux.HandleFunc("GET /static/", http.NotFound)

	handler.safe = http.NewCrossOriginProtection().Handler(handler.mux)
	return handler, nil
}

// parseTemplates parses the templates. Each page has its own template and all shared ones. The files are part of the
// program, so an error is a bug.
func (h *Handler) parseTemplates() {
	sum := sha256.New()
	sum.Write([]byte(theme.CSS()))
	static, _ := fs.Glob(files, "static/*")
	for _, name := range static {
		text, _ := files.ReadFile(name)
		sum.Write(text)
	}

	h.version = hex.EncodeToString(sum.Sum(nil)[:6])
	own, _ := fs.Glob(files, "templates/*.html")
	funcs := template.FuncMap{
		"prose":         splitProse,
		"split":         splitValue,
		"directions":    splitDirections,
		"number":        formatNumber,
		"count":         formatCount,
		"capital":       format.Capitalize,
		"sessionPath":   sessionPath,
		"score":         describe.Score,
		"fate":          describe.FateScore,
		"owner":         describe.Owner,
		"headline":      describe.Headline,
		"quorum":        describe.Quorum,
		"joinAddress":   describe.JoinAddress,
		"urgency":       describe.Urgency,
		"advice":        describe.Advice,
		"severityClass": severityClass,
	}
	base := template.New("").Funcs(docsFuncs()).Funcs(funcs)
	shared := template.Must(base.ParseFS(files, "templates/shared/*.html"))
	for _, file := range own {
		name := strings.TrimSuffix(path.Base(file), ".html")
		clone := template.Must(shared.Clone())
		h.pages[name] = template.Must(clone.ParseFS(files, file))
	}
}

// contentPolicy forbids content from other HTTP origins, inline scripts, and frames that contain the page.
const contentPolicy = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// ServeHTTP implements [http.Handler].
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	header := w.Header()
	header.Set("Content-Security-Policy", contentPolicy)
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Referrer-Policy", "same-origin")
	header.Set("Cross-Origin-Opener-Policy", "same-origin")
	header.Set("Cross-Origin-Resource-Policy", "same-origin")
	header.Set("Cache-Control", "no-store")
	h.safe.ServeHTTP(w, r)
}

func (h *Handler) serveStatic(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Get("v") == h.version {
		w.Header().Set("Cache-Control", "public, max-age=31536000, immutable")
	}
	if r.PathValue("file") == "app.css" {
		http.ServeContent(w, r, "app.css", time.Time{}, strings.NewReader(theme.CSS()))
		return
	}
	http.ServeFileFS(w, r, files, "static/"+r.PathValue("file"))
}

type view func(q *request) (*content, error)

type content struct {
	page   string // name of its template
	title  string
	status int // 0: 200
	data   any
	// isEmpty says that the page's message is that the node has nothing to list. A node that may be out of date does
	// not show such a page.
	isEmpty bool
}

type request struct {
	*http.Request
	logFlags string // options for `bizra log`
	calls    Calls
	token    string      // for the region's attachments
	now      time.Time   // in the user's time zone
	state    *regionView // of the region

	waiting func() (operate.PendingCalls, error) // asks once, so that the badge and the list agree
}

// isStale reports whether the node responds, but may lack entries that its region has committed.
func (q *request) isStale() bool { return q.state.err == nil && !q.state.IsCurrent() }

// frame is the data of the shared templates around the content.
type frame struct {
	Page, Title, Version, Place string
	Regions                     []choice // the other ones
	Menu                        menu
	IsUnavailable               bool // the content only says why it is missing for now
	Offset                      int  // of the time zone, in minutes
	Waiting                     badge
	SignedIn                    bool
	Findings                    []wire.Finding
	Stale                       bool  // the node may lack the latest entries
	FirstEntry                  int64 // where the page's lists begin, if the node has pruned
	Data                        any
}

// Urgent reports whether a problem needs a person now.
func (f *frame) Urgent() bool { return hasFault(f.Findings) }

func (h *Handler) newRequest(r *http.Request) *request {
	req := &request{
		Request:  r,
		calls:    h.cfg.Calls,
		logFlags: h.cfg.LogFlags,
		now:      time.Now().In(zoneOf(r)),
		state:    h.region.get(r.Context()),
	}
	req.waiting = sync.OnceValues(func() (operate.PendingCalls, error) { return h.listPending(req, "") })
	if req.calls != nil {
		return req
	}

	// A command with a URL would not use the login that such a visitor needs.
	if isSignedIn := h.cfg.SignedIn != nil && h.cfg.SignedIn(r); req.logFlags == "" && isSignedIn {
		req.logFlags = "--context " + format.Shell(req.state.Federation+"/"+req.state.Region)
	} else if req.logFlags == "" {
		req.logFlags = "--node " + format.Shell(addressOf(r))
	}

	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		token = ""
	}

	req.calls = h.cfg.Region.Calls(token)
	req.token = token
	return req
}

// addressOf returns the node's address as the browser uses it.
func addressOf(r *http.Request) string {
	if r.TLS != nil {
		return "https://" + r.Host
	}
	return "http://" + r.Host
}

// zoneOf returns the time zone from the script's cookie, or else this machine's.
func zoneOf(r *http.Request) *time.Location {
	if c, err := r.Cookie("zone"); err == nil {
		if zone, err := time.LoadLocation(c.Value); err == nil {
			return zone
		}
	}
	return time.Local
}

// serve sends a page, or a stream of its changes.
func (h *Handler) serve(w http.ResponseWriter, r *http.Request, v view) {
	if r.Header.Get("Accept") == wire.MediaEvents {
		// The list of agents needs too many requests to be made again and again.
		if r.URL.Path == "/agents" {
			v = nil
		}
		h.streamPage(w, r, v)
		return
	}
	text, status := h.render(r, v)
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Vary", "Accept, Cookie")
	if status == http.StatusServiceUnavailable && r.Method == http.MethodGet {
		w.Header().Set("Refresh", unknownRefreshSeconds)
	}
	w.WriteHeader(status)
	_, _ = w.Write(text) // an error means that the browser has disconnected
}

// render returns the page. If the view fails, it returns a page with the error.
func (h *Handler) render(r *http.Request, v view) (data []byte, status int) {
	var behind atomic.Pointer[wire.IndexLag]
	r = r.WithContext(client.OnIndexLag(r.Context(), func(lag wire.IndexLag) { behind.CompareAndSwap(nil, &lag) }))

	req := h.newRequest(r)
	shown, err := v(req)

	isMissing := errors.Is(err, wire.ErrNotFound) && r.PathValue("id") != ""
	isEmpty := err == nil && shown.isEmpty

	// The Network page is needed most when something is wrong, and states nothing from the index.
	switch lag := behind.Load(); {
	case lag != nil && (err != nil || shown.page != "network"):
		missing := format.Count(lag.Entries, "entry is", "entries are")
		shown = unknownContent("The index is catching up with the ledger.",
			missing+" not indexed yet, so lists and counts would be incomplete.")
	case req.isStale() && (isMissing || isEmpty):
		shown = unknownContent("This node may be out of date.",
			req.state.Node+" has no data for this page, but its region might. See the Network page for details.")
	case err != nil:
		shown = h.errorContent(req, err)
	}

	f := &frame{Page: shown.page, Title: shown.title, Version: h.version, Menu: buildMenu(shown.page), Data: shown.data}
	f.SignedIn = h.cfg.SignedIn != nil && h.cfg.SignedIn(r)

	f.IsUnavailable = shown.status >= http.StatusInternalServerError

	_, offset := req.now.Zone()
	f.Offset = offset / 60
	f.Findings = h.listFindings(req)
	f.Waiting = h.badgeOf(req, shown.page)
	if req.state.err == nil {
		f.Place = req.state.Region
		f.Regions = h.otherRegions(req)
	}
	if req.state.err == nil && slices.Contains([]string{"sessions", "session", "calls"}, shown.page) {
		f.FirstEntry = req.state.Ledger.First
	}
	f.Stale = req.isStale() && shown.page != "network"
	var b bytes.Buffer
	if err := h.pages[shown.page].ExecuteTemplate(&b, "page", f); err != nil {
		h.cfg.Log.Error("failed to render page", "path", r.URL.Path, "error", err)
		const message = "Failed to render this page. See the server log for details.\n"
		return []byte(message), http.StatusInternalServerError
	}
	return revealHiddenCharacters(b.Bytes()), cmp.Or(shown.status, http.StatusOK)
}

const unknownRefreshSeconds = "3"

// unknownContent returns the page of a node that cannot provide the content yet. The browser reloads it until the node
// can.
func unknownContent(lead, text string) *content {
	page := &failedPage{Lead: lead, Text: text}
	return &content{page: "failed", title: "Not available yet", status: http.StatusServiceUnavailable, data: page}
}

var errNoPage = errors.New("page not found")

type failedPage struct {
	Lead, Text string
	Closed     bool // reading the region's calls needs the role reader
}

// subjectOf returns the words for the things at an address.
func subjectOf(r *http.Request) (one, many string) {
	switch first, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/"); first {
	case "calls", "approvals", "governance":
		return "call", "calls"
	case "sessions":
		return "session", "sessions"
	case "agents":
		return "agent", "agents"
	case "memory":
		return "memory", "memories"
	}
	return "entry", "entries"
}

// logFailure logs a failed read, unless the browser canceled it by leaving the page.
func (h *Handler) logFailure(r *http.Request, message string, err error) {
	if r.Context().Err() == nil {
		h.cfg.Log.Warn(message, "path", r.URL.Path, "error", err)
	}
}

func (h *Handler) errorContent(req *request, err error) *content {
	r := req.Request
	page := &failedPage{}
	one, many := subjectOf(r)
	shown := &content{page: "failed", title: "Unavailable", data: page}
	_, filtered := errors.AsType[filterError](err)
	refusal := new(wire.Problem)
	errors.As(err, &refusal)
	switch {
	case refusal.Status == http.StatusUnauthorized || refusal.Status == http.StatusForbidden:
		shown.status = http.StatusForbidden
		page.Lead = "You need the reader role to view " + many + "."
		page.Closed = true
	case refusal.FirstEntry > 0:
		shown.status = refusal.Status
		page.Lead = "This " + one + " is not available on this node."
		page.Text = reasonOf(err)
	case refusal.Type == wire.TypeNoAttachments:
		shown.status = http.StatusNotFound
		page.Lead = "This page is available only on voters."
		page.Text = format.Capitalize(reasonOf(err))
	case errors.Is(err, errNoPage):
		shown.status = http.StatusNotFound
		page.Lead = "Page not found."
		page.Text = "Use the menu to find a page."
	case errors.Is(err, wire.ErrNotFound) && r.PathValue("id") != "":
		// A list is missing only if the node has no index.
		shown.status = http.StatusNotFound
		page.Lead = "This " + one + " was not found."
		page.Text = "It may belong to another region or machine, or be older than this node's retention period."
		if one == "session" {
			page.Text += " A session whose first call was held or denied has not opened yet."
		}
	case filtered || refusal.Status == http.StatusBadRequest:
		shown.status = http.StatusBadRequest
		page.Lead = "This URL is not a valid filter for " + many + "."
		page.Text = format.Capitalize(reasonOf(err))
	default:
		h.logFailure(r, "failed to load page data", err)
		shown.status = http.StatusBadGateway
		page.Lead = "This page is temporarily unavailable."
		page.Text = format.Capitalize(reasonOf(err))
		if refusal.Status == 0 && req.state.err != nil {
			page.Text = "The region's status is unknown. " + h.cfg.Unreachable + " " + page.Text
		}
	}

	return shown
}
