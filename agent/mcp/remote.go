package mcp

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/pci"
)

const (
	redirectsMax  = 3
	notifyTimeout = 30 * time.Second // later messages wait for a notification, so that they keep their order
	outageMax     = 2 * time.Minute
	backoffMax    = 15 * time.Second
)

var (
	variable    = regexp.MustCompile(`\$\{\w+\}`)
	headerName  = regexp.MustCompile("^[\\w!#$%&'*+.^`|~-]+$")
	plainHeader = regexp.MustCompile(`^([[:graph:]]([[:print:]]*[[:graph:]])?)?$`)

	// unknownSession matches the status 400 of servers that follow the official SDKs' examples. It should be 404.
	unknownSession = regexp.MustCompile(`(?i)no valid session id|invalid (or missing )?session id|session not found`)

	errNoResponse  = errors.New("the server sent no response")
	errInterrupted = errors.New("the server's stream was interrupted")
	errUnreachable = errors.New("failed to connect")
)

// remote is a server with the transport Streamable HTTP.
type remote struct {
	url     string
	header  http.Header
	client  http.Client
	session atomic.Value // the string in Mcp-Session-Id, before the revision 2026-07-28
	receive func([]byte)

	listeners sync.WaitGroup
	renewing  sync.Mutex // see [remote.renewSession]

	mu            sync.Mutex
	stopListening context.CancelFunc
	greeting      pci.Value  // the params of initialize
	settings      []*message // the level of logging and the subscriptions
}

// Remote returns the server at a URL. A header is "Name: value", where ${NAME} is replaced by that variable of the
// environment.
func Remote(address string, headers []string) (Server, error) {
	u, err := url.Parse(address)
	if err != nil || u.Host == "" || (u.Scheme != "https" && u.Scheme != "http") {
		return nil, errors.New("the URL must start with https:// or http:// and include a host")
	}

	local := u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
	hasToken := len(headers) > 0 || u.User != nil
	if u.Scheme == "http" && !local && hasToken {
		return nil, errors.New("http:// would send the token unencrypted: use https://")
	}

	s := &remote{url: address, header: http.Header{}}
	s.client.CheckRedirect = checkRedirect
	for _, header := range headers {
		name, value, ok := strings.Cut(header, ":")
		if !ok {
			return nil, errors.New("invalid header: must be in the form 'Name: value'")
		}
		s.header.Add(name, strings.TrimSpace(variable.ReplaceAllStringFunc(value, func(v string) string {
			value := os.Getenv(strings.Trim(v, "${}"))
			if value == "" {
				err = fmt.Errorf("header %s requires the environment variable %s: "+
					"set it in the client's settings for this server",
					name, v)
			}
			return value
		})))
	}

	return s.run, err
}

// checkRedirect follows a redirect such as that from /mcp to /mcp/, which keeps the body and stays on the server.
// Another server must not get the token.
func checkRedirect(next *http.Request, earlier []*http.Request) error {
	first := earlier[0]
	sameOrigin := next.URL.Scheme == first.URL.Scheme && next.URL.Host == first.URL.Host
	if !sameOrigin || next.Method != first.Method || len(earlier) > redirectsMax {
		return http.ErrUseLastResponse
	}
	return nil
}

func (s *remote) run(outer context.Context, next func() *message, receive func([]byte)) error {
	s.receive = receive
	ctx, stop := context.WithCancel(outer)
	var posts sync.WaitGroup
	var negotiated string
	for m := next(); m != nil; m = next() {
		negotiated = m.negotiated
		switch {
		case m.ctx != nil:
			s.noteSetup(m)
			posts.Go(func() { s.sendRequest(ctx, m) })
		case m.method == methodCancel && negotiated == "":
			// Since 2026-07-28, the end of the request's stream is the cancellation.
		default:
			within, cancel := context.WithTimeout(ctx, notifyTimeout)
			// Nobody waits for a response. The next request reports a fault.
			_ = s.roundTrip(within, http.MethodPost, m, s.newStream())
			cancel()
			if m.method == methodInitialized {
				s.listen(ctx, negotiated)
			}
		}
	}

	posts.Wait()
	stop()
	s.listeners.Wait()
	if last := s.newStream(); last.session != "" {
		within, cancel := context.WithTimeout(context.WithoutCancel(ctx), exitTimeout)
		defer cancel()
		// If this fails, the session expires.
		_ = s.roundTrip(within, http.MethodDelete, &message{negotiated: negotiated}, last)
	}

	return nil
}

// newStream returns a stream of the current session, whose messages go to the client.
func (s *remote) newStream() *stream {
	session, _ := s.session.Load().(string)
	return &stream{session: session, receive: s.receive}
}

// listen opens the stream for messages outside of requests, in place of an earlier one.
func (s *remote) listen(ctx context.Context, revision string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.stopListening != nil {
		s.stopListening()
	}
	ctx, s.stopListening = context.WithCancel(ctx)
	from := s.newStream()

	// A server need not offer this stream.
	s.listeners.Go(func() { _ = s.followStream(ctx, &message{negotiated: revision}, from) })
}

// sendRequest sends a request, and makes sure that it gets a response.
func (s *remote) sendRequest(ctx context.Context, msg *message) {
	// Since the revision 2026-07-28, a client over HTTP must not call such a tool. Ours does not know that it is one.
	if err := checkMirrored(msg.schema, map[string]bool{}); err != nil && msg.negotiated == "" {
		s.receive(rpcError(msg.id, codeParams, "bizra mcp: the server's schema for this tool is invalid: "+err.Error()))
		return
	}

	from := s.newStream()
	if msg.method == methodInitialize {
		// The session must be known before the client gets the response and goes on.
		from.session = ""
		from.receive = func(line []byte) {
			s.session.Store(from.session)
			s.receive(line)
		}
	}

	err := s.post(msg.ctx, msg, from) //nolint:contextcheck // the request has its own
	if errors.Is(err, errSessionEnded) && msg.method == methodCall && !s.hasEnded(ctx, from.session, msg.negotiated) {
		err = fmt.Errorf("the server responded with %.200q: check whether the call ran before retrying", from.refusal)
	}
	if errors.Is(err, errSessionEnded) {
		if err = s.renewSession(ctx, from.session, msg.negotiated); err != nil {
			err = fmt.Errorf("%w, and starting a new session failed: %w", errSessionEnded, err)
		} else {
			err = s.post(msg.ctx, msg, s.newStream()) //nolint:contextcheck // as above
		}
	}

	if msg.ctx.Err() == nil {
		s.receive(rpcError(msg.id, codeInternal, "bizra mcp: "+cmp.Or(err, errNoResponse).Error()))
	}
}

// post sends a message. It resumes a stream that ends before the context does.
func (s *remote) post(ctx context.Context, msg *message, from *stream) error {
	err := s.roundTrip(ctx, http.MethodPost, msg, from)
	resumable := from.last != "" && msg.negotiated != ""
	if !resumable || !sleep(ctx, cmp.Or(from.retry, reconnectAfter)) {
		return err
	}

	// The server has begun the request. The error must not be errSessionEnded, or a repeat could run a tool twice.
	if err = s.followStream(ctx, msg, from); errors.Is(err, errSessionEnded) {
		return errors.New("the server ended the session during this request: " +
			"check whether the request ran before retrying")
	}
	return err
}

// followStream reads a stream, and opens it again whenever the server or the network ends it. A request gives up after
// [outageMax], so that its client gets an error.
func (s *remote) followStream(ctx context.Context, msg *message, from *stream) error {
	for lost := time.Now(); ; {
		err := s.roundTrip(ctx, http.MethodGet, msg, from)
		pause := cmp.Or(from.retry, reconnectAfter)
		switch outage := time.Since(lost); {
		case err == nil || errors.Is(err, errInterrupted):
			lost = time.Now()
		case errors.Is(err, errUnreachable) && (msg.method == "" || outage < outageMax):
			pause = max(pause, min(outage/4, backoffMax))
		default:
			return err
		}

		if !sleep(ctx, pause) {
			return err
		}
	}
}

// roundTrip makes one HTTP request and receives the messages of its response.
func (s *remote) roundTrip(ctx context.Context, method string, msg *message, from *stream) error {
	var body []byte
	if method == http.MethodPost {
		body = msg.line
	}

	req, err := http.NewRequestWithContext(ctx, method, s.url, bytes.NewReader(body))
	if err != nil {
		return err
	}

	req.Header = s.buildHeaders(msg, from)
	res, err := s.client.Do(req)
	if err != nil {
		// Unwrapping removes the URL, which may have a token.
		return fmt.Errorf("%w to %s: %w", errUnreachable, req.URL.Host, errors.Unwrap(err))
	}
	defer res.Body.Close()

	succeeded := res.StatusCode/100 == 2
	if succeeded && msg.method == methodInitialize {
		from.session = res.Header.Get("Mcp-Session-Id")
	}
	if succeeded && strings.HasPrefix(strings.ToLower(res.Header.Get("Content-Type")), "text/event-stream") {
		if err = from.readEvents(res.Body); err != nil && !errors.Is(err, errTooLong) {
			return fmt.Errorf("%w: %w", errInterrupted, err)
		}
		return err
	}

	body, err = io.ReadAll(io.LimitReader(res.Body, messageBytesMax+1))
	if err != nil || len(body) > messageBytesMax {
		return cmp.Or(err, errTooLong)
	}
	if !succeeded || method != http.MethodPost {
		return explainHTTPError(res, body, msg, from)
	}

	// Some servers respond to a notification with a result that has no id. A client over HTTP would not read it.
	if keyOf(msg.id) != "" {
		from.receive(oneLine(body))
	}
	return nil
}

// explainHTTPError explains an unsuccessful HTTP response. If that has a JSON-RPC error, the client gets it.
func explainHTTPError(res *http.Response, body []byte, msg *message, from *stream) error {
	host := res.Request.URL.Host
	switch code := res.StatusCode; {
	case code == http.StatusUnauthorized || code == http.StatusForbidden:
		return fmt.Errorf("%s returned HTTP %d: pass a valid token with --header 'Authorization: Bearer ${TOKEN}'. "+
			"To log in with OAuth, use `bizra mcp --name NAME -- npx -y mcp-remote URL`", host, code)
	case code/100 == 3:
		return fmt.Errorf("%s redirects to %.200q, and bizra does not follow this kind of redirect: "+
			"if you trust that address, pass it with --url", host, res.Header.Get("Location"))
	case from.session != "" && code == http.StatusNotFound,
		from.session != "" && code == http.StatusBadRequest && unknownSession.Match(body):
		from.refusal = body
		return errSessionEnded
	case res.Request.Method == http.MethodGet && slices.Contains([]int{408, 409, 429, 500, 502, 503, 504}, code):
		return fmt.Errorf("%w to %s, which returned HTTP %d", errUnreachable, host, code)
	}

	// The id of the server's error may be null, so it gets that of the request.
	errorMessage, err := parseFromServer(oneLine(body))
	if err == nil && hasField(errorMessage.all, "error") && msg.method != "" && keyOf(msg.id) != "" {
		from.receive(encode(object{"id": msg.id, "error": errorMessage.all.At("error")}))
	}
	return fmt.Errorf("%s returned HTTP %d: check that the URL points to an MCP server that supports Streamable HTTP",
		host, res.StatusCode)
}

// oneLine replaces the line breaks that HTTP allows in a message, and removes a byte order mark.
func oneLine(data []byte) []byte {
	data = bytes.TrimPrefix(data, []byte(byteOrderMark))
	data = bytes.ReplaceAll(bytes.TrimSpace(data), []byte("\r"), []byte(" "))
	return bytes.ReplaceAll(data, []byte("\n"), []byte(" "))
}

// buildHeaders derives the headers from the message, so they cannot disagree with what was evaluated.
func (s *remote) buildHeaders(m *message, from *stream) http.Header {
	header := s.header.Clone()
	set := func(name, value string) {
		if !plainHeader.MatchString(value) || strings.HasPrefix(value, "=?base64?") {
			value = "=?base64?" + base64.StdEncoding.EncodeToString([]byte(value)) + "?="
		}
		header.Set(name, value)
	}

	revision := m.params.At("_meta", metaPrefix+"protocolVersion").String()
	all := map[string]string{
		"Content-Type": "application/json", "Accept": "application/json, text/event-stream", "Last-Event-ID": from.last,
		"Mcp-Session-Id": from.session, "Mcp-Protocol-Version": cmp.Or(revision, m.negotiated),
	}
	if revision != "" {
		all["Mcp-Method"] = m.method
		all["Mcp-Name"] = cmp.Or(
			m.params.At("name").String(), m.params.At("uri").String(), m.params.At("taskId").String())
		mirrorArguments(m.schema, m.params.At("arguments"), set)
	}

	for name, value := range all {
		if value != "" {
			set(name, value)
		}
	}

	return header
}

// checkMirrored returns an error if a schema has an invalid x-mcp-header. seen has the names so far, in lower case.
func checkMirrored(schema pci.Value, seen map[string]bool) error {
	if header, ok := schema.Get("x-mcp-header"); ok {
		name := strings.ToLower(header.String())
		switch {
		case !headerName.MatchString(name) || seen[name]:
			return fmt.Errorf("x-mcp-header %.40q is a duplicate or is not a valid header name", name)
		case slices.Contains([]string{"object", "array", "null", "number"}, schema.At("type").String()):
			return fmt.Errorf("x-mcp-header %.40q must apply to a string, integer or boolean", name)
		}
		seen[name] = true
	}

	for _, property := range schema.At("properties").Fields() {
		if err := checkMirrored(property.Value, seen); err != nil {
			return err
		}
	}
	return nil
}

// mirrorArguments sets a header for each argument that its schema marks with x-mcp-header.
func mirrorArguments(schema, argument pci.Value, set func(name, value string)) {
	switch name := schema.At("x-mcp-header").String(); {
	case argument.Kind() == pci.ObjectKind:
		for _, property := range schema.At("properties").Fields() {
			mirrorArguments(property.Value, argument.At(property.Name), set)
		}
	case name != "" && argument.Kind() == pci.StringKind:
		set("Mcp-Param-"+name, argument.String())
	case name != "" && (argument.Kind() == pci.NumberKind || argument.Kind() == pci.BoolKind):
		set("Mcp-Param-"+name, string(argument.AppendCanonical(nil)))
	}
}
