package api

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// addPages adds the routes of the web UI and of its login. The pages read through this API like any other client, so
// they show nothing that the user could not read there.
func (s *Server) addPages(mux *http.ServeMux) error {
	connect := func(t inProcessTransport) (*client.Client, error) {
		return client.New(client.Config{
			URLs:       []string{"http://node"},
			HTTPClient: &http.Client{Transport: t},
			RetriesMax: -1,
			Stale:      true,
			UserAgent:  "bizra-page",
		})
	}

	// All visitors share one cached status, so the node reads it with its own rights, and everything else with the
	// visitor's.
	asNode := func(r *http.Request) (*auth.Principal, error) { return s.resolver.Internal(r.URL.Path), nil }
	visitorClient, err1 := connect(inProcessTransport{handler: mux, principal: delegateVisitor})
	nodeClient, err2 := connect(inProcessTransport{handler: mux, principal: asNode})
	if err := errors.Join(err1, err2); err != nil {
		return err
	}

	pages, err := ui.New(ui.Config{
		Region:       visitorClient,
		Status:       nodeClient,
		Approvals:    s.cfg.Visitor,
		NoPassphrase: true,
		RegionPort:   s.cfg.RegionPort,
		Log:          s.cfg.Log,
		SignedIn:     func(r *http.Request) bool { return s.sso.SessionOf(r) != "" },
	})
	if err != nil {
		return err
	}

	if err := s.addLogin(mux); err != nil {
		return err
	}

	if s.cfg.Visitor != nil {
		mux.Handle("POST /approvals/", s.wrap(&route{
			method: http.MethodPost,
			path:   "/approvals/",
			role:   auth.Operator,
			serve:  serveWith(pages),
		}))
	}

	for _, pattern := range ui.Paths() {
		handler := s.wrapPage(pattern, pages)
		mux.Handle(pattern, handler)
		if strings.HasPrefix(pattern, "/memory") {
			mux.Handle("POST "+pattern, postAsGet(handler))
		}
	}

	mux.Handle("/", s.wrapUnknownPath(pages))
	return nil
}

// wrapPage returns the handler of the pages that match a pattern.
func (s *Server) wrapPage(pattern string, pages http.Handler) http.Handler {
	return s.wrap(&route{
		method:         http.MethodGet,
		path:           pattern,
		parsesOwnQuery: true,
		role:           pageRole(pattern),
		serve: func(w http.ResponseWriter, r *http.Request, _ args) error {
			// The page itself may need no credential, but its API reads may, and they carry no cookie. Verify the
			// cookie now, so that they inherit its role.
			if s.sso.SessionOf(r) != "" {
				_ = principalOf(r).Authorize(r.Context(), auth.Reader) // after a denial, the page shows less
			}

			r = r.WithContext(r.Context()) // a copy, because the pages have their own patterns
			if r.Header.Get("Accept") == wire.MediaEvents && pageRole(pattern) != auth.Anonymous {
				return s.streamPage(w, r, pages)
			}
			pages.ServeHTTP(w, r)
			return nil
		},
	})
}

// wrapUnknownPath returns the handler of all paths without a route. Outside the API's paths, a browser gets the web
// UI's error page, which requires the same role as any other page.
func (s *Server) wrapUnknownPath(pages http.Handler) http.Handler {
	page := s.wrapPage("/", pages)
	problem := s.wrap(&route{path: "/", parsesOwnQuery: true, handle: s.handleUnknownPath, role: auth.Anonymous})

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && isFromBrowser(r) && !versionPath.MatchString(r.URL.Path) {
			page.ServeHTTP(w, r)
			return
		}
		problem.ServeHTTP(w, r)
	})
}

func isFromBrowser(r *http.Request) bool {
	return strings.Contains(r.Header.Get("Accept"), "text/html")
}

// delegateVisitor returns the principal for an API read that a page makes on behalf of its visitor.
func delegateVisitor(r *http.Request) (*auth.Principal, error) {
	visitor := principalOf(r)
	if visitor == nil {
		return nil, errors.New("page read is missing its request context")
	}
	return visitor.Delegate(r.URL.Path, bearerToken(r)), nil
}

// postAsGet serves a POST as a GET with a body. A search is posted only to keep its terms out of logs. As a GET, it can
// change nothing, so a browser's cookie authenticates it.
func postAsGet(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r = r.Clone(r.Context())
		r.Method = http.MethodGet
		next.ServeHTTP(w, r)
	})
}

// addLogin adds the routes for signing in to the web UI, which need no role.
func (s *Server) addLogin(mux *http.ServeMux) error {
	login, err := auth.NewLoginHandler(s.sso, s.backend.Token)
	if err != nil {
		return err
	}

	for _, pattern := range auth.LoginPaths() {
		mux.Handle(pattern, s.wrap(&route{
			path:           pattern,
			parsesOwnQuery: true,
			role:           auth.Anonymous,
			serve:          serveWith(login),
		}))
	}

	return nil
}

const signOutPoll = 500 * time.Millisecond

// streamPage serves the event stream of a page, and ends it when the server stops or the visitor signs out. The
// limit for event streams applies.
func (s *Server) streamPage(w http.ResponseWriter, r *http.Request, pages http.Handler) error {
	release, err := s.streams.acquire(r.Context())
	if err != nil {
		return err
	}
	defer release()

	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()

	go func() {
		defer cancel()
		for !s.sso.HasSignedOut(r) {
			select {
			case <-time.After(signOutPoll):
			case <-s.stopping:
				return
			case <-ctx.Done():
				return
			}
		}
	}()

	pages.ServeHTTP(w, r.WithContext(ctx))
	return nil
}

// InMemory is a transport to handlers in this process, for tests and the simulator. The function returns the handler
// for the host in a URL, or nil if that host is down. Responses are not streamed.
type InMemory func(host string) http.Handler

// RoundTrip implements [http.RoundTripper].
func (find InMemory) RoundTrip(r *http.Request) (*http.Response, error) {
	if h := find(r.URL.Host); h != nil {
		return inProcessTransport{handler: h}.RoundTrip(r)
	}
	return nil, errors.New("connection refused")
}

// inProcessTransport is an [http.RoundTripper] that calls a handler in this process, and buffers the response.
type inProcessTransport struct {
	handler http.Handler
	// principal returns the sender of a request. If it is nil, the handler sees a client on its own machine.
	principal func(*http.Request) (*auth.Principal, error)
}

// RoundTrip serves a request with a context that has only its deadline, its cancellation and the principal.
func (t inProcessTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	response := &responseBuffer{header: http.Header{}, status: http.StatusOK}
	if r.Body == nil {
		r.Body = http.NoBody
	}

	var ctx context.Context = withoutValues{r.Context()}
	if t.principal != nil {
		sender, err := t.principal(r)
		if err != nil {
			return nil, err
		}
		ctx = auth.NewContext(ctx, sender)
	}

	t.handler.ServeHTTP(response, r.Clone(ctx))
	if err := r.Context().Err(); err != nil {
		return nil, err
	}

	return &http.Response{
		StatusCode:    response.status,
		Status:        http.StatusText(response.status),
		Proto:         "HTTP/1.1",
		ProtoMajor:    1,
		ProtoMinor:    1,
		Header:        response.header,
		Body:          io.NopCloser(&response.body),
		ContentLength: int64(response.body.Len()),
		Request:       r,
	}, nil
}

// withoutValues is a context that hides the principal and the connection of the page's own request. That connection
// must count as busy until the page is written.
type withoutValues struct{ context.Context }

func (withoutValues) Value(any) any { return nil }

// responseBuffer is an [http.ResponseWriter] that keeps the response in memory.
type responseBuffer struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func (a *responseBuffer) Header() http.Header { return a.header }

func (a *responseBuffer) WriteHeader(status int) { a.status = status }

func (a *responseBuffer) Write(data []byte) (int, error) { return a.body.Write(data) }
