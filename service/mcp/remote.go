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
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/pci"
)

const (
	reconnectAfter = time.Second
	notifyTimeout  = 30 * time.Second // later messages wait for a notification, so that they keep their order
)

var (
	variable    = regexp.MustCompile(`\$\{\w+\}`)
	plainHeader = regexp.MustCompile(`^([[:graph:]]([[:print:]]*[[:graph:]])?)?$`)
)

// remote is a server with the transport Streamable HTTP.
type remote struct {
	url     string
	header  http.Header
	client  http.Client
	session atomic.Value // the string in Mcp-Session-Id, before the revision 2026-07-28
	listens atomic.Bool  // the stream for messages outside of requests is open
	receive func([]byte)
}

// Remote returns the server at a URL. A header is "Name: value", where ${NAME} is replaced by that variable of the
// environment.
func Remote(address string, headers []string) (Server, error) {
	u, err := url.Parse(address)
	if err != nil || u.Host == "" || (u.Scheme != "https" && u.Scheme != "http") {
		return nil, errors.New("the URL must begin with https:// or http:// and a host")
	}

	local := u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
	hasToken := len(headers) > 0 || u.User != nil
	if u.Scheme == "http" && !local && hasToken {
		return nil, errors.New("http:// would show the token to the network: use https://")
	}

	s := &remote{url: address, header: http.Header{}}
	s.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	for _, header := range headers {
		name, value, ok := strings.Cut(header, ":")
		if !ok {
			return nil, errors.New("a header must have the form 'Name: value'")
		}
		s.header.Add(name, strings.TrimSpace(variable.ReplaceAllStringFunc(value, func(v string) string {
			value := os.Getenv(strings.Trim(v, "${}"))
			if value == "" {
				err = fmt.Errorf("the header %s needs the variable %s: set it in the client's settings for this server",
					name, v)
			}
			return value
		})))
	}

	return s.run, err
}

func (s *remote) run(outer context.Context, next func() *message, receive func([]byte)) error {
	s.receive = receive
	ctx, stop := context.WithCancel(outer)
	var posts, streams sync.WaitGroup
	var negotiated string
	for m := next(); m != nil; m = next() {
		negotiated = m.negotiated
		switch {
		case m.ctx != nil:
			posts.Go(func() { s.request(m) }) //nolint:contextcheck // the request has its own
		case m.method == methodCancel && negotiated == "":
			// Since 2026-07-28, the end of the request's stream is the cancellation.
		default:
			within, cancel := context.WithTimeout(ctx, notifyTimeout)
			// Nobody waits for an answer. The next request reports a fault.
			_, _ = s.exchange(within, http.MethodPost, m, "")
			cancel()
			if m.method == "notifications/initialized" && s.listens.CompareAndSwap(false, true) {
				// A server need not offer this stream.
				streams.Go(func() { _ = s.follow(ctx, &message{negotiated: m.negotiated}, "") })
			}
		}
	}

	posts.Wait()
	stop()
	streams.Wait()
	if s.session.Load() != nil {
		within, cancel := context.WithTimeout(context.WithoutCancel(ctx), exitTimeout)
		defer cancel()
		// If this fails, the session expires.
		_, _ = s.exchange(within, http.MethodDelete, &message{negotiated: negotiated}, "")
	}

	return nil
}

// request sends a request, and makes sure that it gets an answer.
func (s *remote) request(m *message) {
	last, err := s.exchange(m.ctx, http.MethodPost, m, "")
	if last != "" && m.negotiated != "" && pause(m.ctx, reconnectAfter) {
		err = s.follow(m.ctx, m, last)
	}
	if m.ctx.Err() == nil {
		err = cmp.Or(err, errors.New("the server sent no answer"))
		s.receive(failure(m.id, codeInternal, "bizra mcp: "+err.Error()))
	}
}

// follow reads a stream after an event, and opens it again whenever the server ends it.
func (s *remote) follow(ctx context.Context, m *message, last string) error {
	for {
		next, err := s.exchange(ctx, http.MethodGet, m, last)
		last = cmp.Or(next, last)
		if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) {
			return err
		}
		if !pause(ctx, reconnectAfter) {
			return err
		}
	}
}

// exchange makes one HTTP request and receives the messages of its response. It returns the id of the last event.
func (s *remote) exchange(ctx context.Context, method string, msg *message, after string) (last string, err error) {
	var body []byte
	if method == http.MethodPost {
		body = msg.line
	}

	req, err := http.NewRequestWithContext(ctx, method, s.url, bytes.NewReader(body))
	if err != nil {
		return "", err
	}

	req.Header = s.headers(msg, after)
	res, err := s.client.Do(req)
	if err != nil {
		// Unwrapping removes the URL, which may have a token.
		return "", fmt.Errorf("reach %s: %w", req.URL.Host, errors.Unwrap(err))
	}
	defer res.Body.Close()

	if id := res.Header.Get("Mcp-Session-Id"); id != "" && msg.method == "initialize" {
		s.session.Store(id)
	}

	switch code := res.StatusCode; {
	case code == http.StatusUnauthorized || code == http.StatusForbidden:
		return "", fmt.Errorf("%s answers %d: pass a valid token with --header 'Authorization: Bearer ${TOKEN}'. "+
			"bizra cannot log in with OAuth", req.URL.Host, code)
	case code/100 == 3:
		return "", fmt.Errorf("%s redirects to %.200q, and bizra follows no redirect: "+
			"if you trust that address, pass it with --url", req.URL.Host, res.Header.Get("Location"))
	case code == http.StatusNotFound && req.Header.Get("Mcp-Session-Id") != "":
		return "", fmt.Errorf("%s has ended the session: restart this server in the client", req.URL.Host)
	case code/100 == 2 && strings.HasPrefix(res.Header.Get("Content-Type"), "text/event-stream"):
		return s.events(res.Body)
	}

	body, err = io.ReadAll(io.LimitReader(res.Body, messageBytesMax+1))
	if err != nil || len(body) > messageBytesMax {
		return "", cmp.Or(err, errTooLong)
	}

	if res.StatusCode/100 == 2 && method == http.MethodPost {
		s.receive(oneLine(body))
		return "", nil
	}

	// The id of the server's error may be null, so it gets that of the request.
	if answer, err := parse(oneLine(body)); err == nil && has(answer.all, "error") && msg.ctx != nil {
		s.receive(encode(object{"id": msg.id, "error": answer.all.At("error")}))
	}

	return "", fmt.Errorf("%s answers %d: check that the URL is that of an MCP server with Streamable HTTP",
		req.URL.Host, res.StatusCode)
}

// events reads MCP messages from a stream of server-sent events.
func (s *remote) events(stream io.Reader) (last string, err error) {
	var data []byte
	id := ""
	err = eachLine(stream, func(line []byte) bool {
		field, value, _ := bytes.Cut(bytes.TrimSuffix(line, []byte("\r")), []byte(":"))
		switch value = bytes.TrimPrefix(value, []byte(" ")); {
		case string(field) == "data":
			data = append(append(data, value...), '\n')
		case string(field) == "id":
			id = string(value)
		case len(bytes.TrimSpace(line)) == 0:
			s.receive(oneLine(data))
			data = nil
			last = id
		}

		return len(data) <= messageBytesMax+1
	})
	if len(data) > messageBytesMax+1 || errors.Is(err, errTooLong) {
		return "", errTooLong
	}
	return last, err
}

// oneLine replaces the line breaks that HTTP allows in a message.
func oneLine(data []byte) []byte {
	data = bytes.ReplaceAll(bytes.TrimSpace(data), []byte("\r"), []byte(" "))
	return bytes.ReplaceAll(data, []byte("\n"), []byte(" "))
}

// headers derives the headers from the message, so they cannot disagree with what was judged.
func (s *remote) headers(m *message, after string) http.Header {
	header := s.header.Clone()
	set := func(name, value string) {
		if !plainHeader.MatchString(value) || strings.HasPrefix(value, "=?base64?") {
			value = "=?base64?" + base64.StdEncoding.EncodeToString([]byte(value)) + "?="
		}
		header.Set(name, value)
	}

	session, _ := s.session.Load().(string)
	if m.method == "initialize" {
		session = ""
	}

	revision := m.params.At("_meta", metaPrefix+"protocolVersion").String()
	all := map[string]string{
		"Content-Type": "application/json", "Accept": "application/json, text/event-stream", "Last-Event-ID": after,
		"Mcp-Session-Id": session, "Mcp-Protocol-Version": cmp.Or(revision, m.negotiated),
	}
	if revision != "" {
		all["Mcp-Method"] = m.method
		all["Mcp-Name"] = cmp.Or(
			m.params.At("name").String(), m.params.At("uri").String(), m.params.At("taskId").String())
		mirror(m.schema, m.params.At("arguments"), set)
	}

	for name, value := range all {
		if value != "" {
			set(name, value)
		}
	}

	return header
}

// mirror sets a header for each argument that its schema marks with x-mcp-header.
func mirror(schema, argument pci.Value, set func(name, value string)) {
	switch name := schema.At("x-mcp-header").String(); {
	case argument.Kind() == pci.ObjectKind:
		for _, property := range schema.At("properties").Fields() {
			mirror(property.Value, argument.At(property.Name), set)
		}
	case name != "" && argument.Kind() == pci.StringKind:
		set("Mcp-Param-"+name, argument.String())
	case name != "" && (argument.Kind() == pci.NumberKind || argument.Kind() == pci.BoolKind):
		set("Mcp-Param-"+name, string(argument.AppendCanonical(nil)))
	}
}
