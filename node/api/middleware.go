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

// handler answers a request, or returns an error that becomes a problem document.
type handler func(r *http.Request, a args) (*reply, error)

// wrap adds what all routes need: checks of the sender and the parameters, a request id, metrics and the access log.
func (s *Server) wrap(rt *route) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id := requestID(r)
		began := time.Now()
		w.Header().Set(wire.HeaderRequestID, id)
		closeIfOld(w, r)
		clearReadDeadline(w, r)

		// A body may never arrive, and net/http waits for it even if no handler does. See [Server.readBody].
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

// respond writes the response. It returns the cause of a failure, for the log.
func (s *Server) respond(w http.ResponseWriter, r *http.Request, id string, rt *route) (cause error) {
	sender, err := s.resolvePrincipal(r)
	if err != nil {
		return writeFailure(w, r, id, rt, err)
	}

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

	// A proxy's cache would give a public response to those without a credential.
	if rest, ok := strings.CutPrefix(rep.header["Cache-Control"], "public"); ok && sender.Revocable() {
		rep.header = maps.Clone(rep.header)
		rep.header["Cache-Control"] = "private" + rest
	}

	if len(rep.body) > recheckChunkBytes {
		w = deadlineExtendingWriter{recheckingWriter{w, ctx, sender}}
	}

	rep.write(w, r.Method == http.MethodHead)
	return nil
}

// writeFailure writes an error as a problem document, or leads a person to the login page. It returns the cause.
func writeFailure(w http.ResponseWriter, r *http.Request, id string, rt *route, err error) (cause error) {
	f := toFailure(err)
	fromBrowser := strings.Contains(r.Header.Get("Accept"), "text/html")
	if rt.serve != nil && f.Status == http.StatusUnauthorized && fromBrowser {
		http.Redirect(w, r, auth.LoginPath+"?next="+url.QueryEscape(r.URL.RequestURI()), http.StatusSeeOther)
		return nil
	}

	if f.readDetail != "" && r.Method == http.MethodGet {
		f.Detail = f.readDetail
	}
	f.toReply(id).write(w, r.Method == http.MethodHead)
	return f.cause
}

// deadlineExtendingWriter postpones the connection's deadline for as long as the client reads.
type deadlineExtendingWriter struct{ http.ResponseWriter }

func (w deadlineExtendingWriter) Write(data []byte) (int, error) {
	connection := http.NewResponseController(w.ResponseWriter)
	out := progress.Writer(w.ResponseWriter, func(allowed time.Duration) {
		_ = connection.SetWriteDeadline(time.Now().Add(writeTimeout + allowed)) // fails only without a connection
	})
	return out.Write(data)
}

// withDeadlineExtendingBody returns the request with a body whose progress postpones the connection's deadlines.
func withDeadlineExtendingBody(w http.ResponseWriter, r *http.Request) *http.Request {
	start := time.Now()
	body := progress.Reader(r.Body, func(earned time.Duration) {
		start = start.Add(earned)

		// These fail only without a connection, as in tests.
		connection := http.NewResponseController(w)
		_ = connection.SetReadDeadline(start.Add(readTimeout))
		_ = connection.SetWriteDeadline(start.Add(writeTimeout))
	})

	// The server needs the original body, which it also closes.
	extended := *r
	extended.Body = io.NopCloser(body)
	return &extended
}

// clearReadDeadline removes the read deadline of a request that is complete. It would interrupt a waiting request.
func clearReadDeadline(w http.ResponseWriter, r *http.Request) {
	if r.Body == http.NoBody {
		_ = http.NewResponseController(w).SetReadDeadline(time.Time{}) // fails only without a connection, as in tests
	}
}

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

// callHandler calls the handler. A panic becomes an error.
func (s *Server) callHandler(r *http.Request, id string, rt *route, a args) (rep *reply, err error) {
	s.metrics.inFlight.Inc()
	defer s.metrics.inFlight.Dec()
	defer func() {
		if p := recover(); p != nil {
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

// admitRequest checks a request before it is handled: the host name, the parameters, and the sender's role.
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

// runInSlot calls do in a request slot and within the request's time limit.
func (s *Server) runInSlot(ctx context.Context, do func(ctx context.Context) (*reply, error)) (*reply, error) {
	release, err := s.requests.acquire(ctx, 1)
	if err != nil {
		return nil, err
	}
	defer release()

	// A read replica may have to forward the request over a slow link.
	ctx, cancel := progress.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return do(ctx)
}

var requestIDPattern = regexp.MustCompile(`^[A-Za-z0-9._-]{1,64}$`)

// requestID returns the client's id if it is a plain word, or creates one.
func requestID(r *http.Request) string {
	if id := r.Header.Get(wire.HeaderRequestID); requestIDPattern.MatchString(id) {
		return id
	}
	return rand.Text()
}
