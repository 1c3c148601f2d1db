package api

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"runtime/debug"
	"strings"
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/sdk/wire"
)

// handler returns the reply to a request, or an error that becomes a problem document.
type handler func(r *http.Request, a args) (*reply, error)

// wrap returns the [http.Handler] of a route. It adds what all routes need: authorization, parameter validation, a
// request ID, deadlines, metrics and the access log.
func (s *Server) wrap(rt *route) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id := requestID(r)
		began := time.Now()
		w.Header().Set(wire.HeaderRequestID, id)
		closeIfOld(w, r)
		clearReadDeadline(w, r)

		// A body may never arrive, and net/http waits for it even if no handler does. The connection therefore counts
		// as idle, and can be evicted, until [Server.readBody] has the whole body.
		if r.ContentLength == 0 {
			netutil.MarkBusy(r)
		} else {
			netutil.MarkReceiving(r)
			r = withDeadlineExtendingBody(w, r)
		}

		sw := &statusWriter{ResponseWriter: w, status: http.StatusOK}
		cause := s.respond(sw, r, id, rt)
		s.logRequest(r, id, rt.path, sw.status, time.Since(began), cause)
	})
}

// respond authorizes a request, calls the route's handler, and writes the response. It returns the cause of a failure,
// for the log.
func (s *Server) respond(w http.ResponseWriter, r *http.Request, id string, rt *route) (cause error) {
	sender, err := s.resolvePrincipal(r)
	if err != nil {
		return writeFailure(w, r, id, rt, err)
	}

	// End the request if its credential is revoked or expires while it waits.
	ctx, stop := sender.Watch(r.Context())
	defer stop()
	r = r.WithContext(auth.NewContext(ctx, sender))

	a, err := s.admitRequest(r, rt)
	if err == nil {
		err = s.checkOperatorsOnly(r, rt)
	}
	if err != nil {
		return writeFailure(w, r, id, rt, err)
	}

	if rt.serve != nil {
		if err := rt.serve(recheckingWriter{w, ctx, sender}, r, a); err != nil {
			return writeFailure(w, r, id, rt, err)
		}
		return nil
	}

	rep, err := s.callHandler(r, id, rt, a)
	if rep != nil && rep.release != nil {
		defer rep.release()
	}

	// The handler may have waited, so the credential is checked again.
	if err := cmp.Or(sender.Recheck(ctx), err); err != nil {
		return writeFailure(w, r, id, rt, err)
	}

	// A shared cache would serve a public response to clients without a credential.
	if rest, ok := strings.CutPrefix(rep.header["Cache-Control"], "public"); ok && sender.Revocable() {
		rep.header = maps.Clone(rep.header)
		rep.header["Cache-Control"] = "private" + rest
	}

	// A large download may take long. Extend its deadline while it progresses, and keep checking the credential.
	if len(rep.body) > recheckChunkBytes && rep.stream == nil {
		w = deadlineExtendingWriter{recheckingWriter{w, ctx, sender}}
	}

	rep.write(w, r.Method == http.MethodHead)
	if rep.stream != nil {
		rep.stream(recheckingWriter{w, ctx, sender}, http.NewResponseController(w).Flush)
	}
	return nil
}

// writeFailure writes an error as a problem document. It redirects an unauthenticated browser on a page or stream to
// the login page instead. It returns the failure's cause, for the log.
func writeFailure(w http.ResponseWriter, r *http.Request, id string, rt *route, err error) (cause error) {
	f := toFailure(err)
	if rt.serve != nil && f.Status == http.StatusUnauthorized && isFromBrowser(r) {
		http.Redirect(w, r, auth.LoginPath+"?next="+url.QueryEscape(r.URL.RequestURI()), http.StatusSeeOther)
		return nil
	}

	// The usual detail advises resending a proof, which makes no sense for a read.
	if f.readDetail != "" && r.Method == http.MethodGet {
		f.Detail = f.readDetail
	}
	f.toReply(id).write(w, r.Method == http.MethodHead)
	return f.cause
}

// deadlineExtendingWriter extends the connection's write deadline for as long as the client keeps reading.
type deadlineExtendingWriter struct{ http.ResponseWriter }

func (w deadlineExtendingWriter) Write(data []byte) (int, error) {
	connection := http.NewResponseController(w.ResponseWriter)
	out := progress.Writer(w.ResponseWriter, func(allowed time.Duration) {
		_ = connection.SetWriteDeadline(time.Now().Add(writeTimeout + allowed)) // fails only without a connection
	})
	return out.Write(data)
}

// withDeadlineExtendingBody returns a copy of the request whose body extends the connection's deadlines as it arrives,
// so that a large upload on a slow link can finish.
func withDeadlineExtendingBody(w http.ResponseWriter, r *http.Request) *http.Request {
	start := time.Now()
	body := progress.Reader(r.Body, func(earned time.Duration) {
		start = start.Add(earned)

		// These fail only without a connection, as in tests.
		connection := http.NewResponseController(w)
		_ = connection.SetReadDeadline(start.Add(readTimeout))
		_ = connection.SetWriteDeadline(start.Add(writeTimeout))
	})

	// Copy the request, because net/http needs the original body, and also closes it.
	extended := *r
	extended.Body = io.NopCloser(body)
	return &extended
}

// clearReadDeadline removes the read deadline of a request without a body. The deadline would otherwise interrupt a
// long poll or an event stream.
func clearReadDeadline(w http.ResponseWriter, r *http.Request) {
	if r.Body == http.NoBody {
		_ = http.NewResponseController(w).SetReadDeadline(time.Time{}) // fails only without a connection, as in tests
	}
}

// statusWriter records the response's status, for the metrics and the log.
type statusWriter struct {
	http.ResponseWriter
	status int
}

// Unwrap gives [http.ResponseController] access to the connection.
func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *statusWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// logRequest counts a finished request in the metrics, and logs it. Only internal errors are logged above the debug
// level.
func (s *Server) logRequest(r *http.Request, id, route string, status int, took time.Duration, cause error) {
	s.metrics.observeRequest(route, status, took)
	attrs := []slog.Attr{
		slog.String("id", id), slog.String("method", r.Method), slog.String("route", route),
		slog.Int("status", status), slog.Duration("took", took), slog.String("from", r.RemoteAddr),
	}
	level := slog.LevelDebug
	if cause != nil {
		attrs = append(attrs, slog.String("cause", cause.Error()))
		if status == http.StatusInternalServerError {
			level = slog.LevelError
		}
	}

	s.cfg.Log.LogAttrs(r.Context(), level, "http request", attrs...)
}

// callHandler calls the route's handler, and turns a panic into status 500.
func (s *Server) callHandler(r *http.Request, id string, rt *route, a args) (rep *reply, err error) {
	s.metrics.inFlight.Inc()
	defer s.metrics.inFlight.Dec()
	defer func() {
		if p := recover(); p != nil {
			// net/http uses this panic to abort a response, so let it through.
			if err, ok := p.(error); ok && errors.Is(err, http.ErrAbortHandler) {
				panic(p)
			}
			s.metrics.panics.Inc()
			s.cfg.Log.Error("http request panicked", "id", id, "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
			rep = nil
			err = internalFailure(fmt.Errorf("panic: %v", p))
		}
	}()

	return rt.handle(r, a)
}

// admitRequest checks a request's host name, parameters and role, in that order, and returns the parameters.
func (s *Server) admitRequest(r *http.Request, rt *route) (args, error) {
	if err := s.checkHost(r); err != nil {
		return nil, err
	}

	a, err := rt.parseArgs(r)
	if err != nil {
		return nil, err
	}

	if rt.showsEntries {
		return a, s.authorizeViewer(r.Context(), principalOf(r), rt.role)
	}
	return a, principalOf(r).Authorize(r.Context(), rt.role)
}

// checkMethod returns status 405 unless the request has the given method. An empty method allows all, and GET also
// allows HEAD.
func checkMethod(r *http.Request, method string) *failure {
	switch {
	case method == "" || r.Method == method:
		return nil
	case method == http.MethodGet && r.Method == http.MethodHead:
		return nil
	}
	f := failf(http.StatusMethodNotAllowed, "%s is not allowed here; use %s.", format.Truncate(r.Method, 16), method)
	f.header = map[string]string{"Allow": strings.Replace(method, http.MethodGet, "GET, HEAD", 1)}
	return f
}

// runInSlot calls do in one of the [Config.RequestsMax] request slots, and within the request timeout. It returns
// status 429 if no slot is free.
func (s *Server) runInSlot(ctx context.Context, do func(ctx context.Context) (*reply, error)) (*reply, error) {
	release, err := s.requests.acquire(ctx, 1)
	if err != nil {
		return nil, err
	}
	defer release()

	// Progress extends the timeout, because a read replica may have to forward the request over a slow link.
	ctx, cancel := progress.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return do(ctx)
}

var requestIDPattern = regexp.MustCompile(`^[A-Za-z0-9._-]{1,64}$`)

// requestID returns the client's request ID if it is short and has only safe characters, or else a random one.
func requestID(r *http.Request) string {
	if id := r.Header.Get(wire.HeaderRequestID); requestIDPattern.MatchString(id) {
		return id
	}
	return rand.Text()
}
