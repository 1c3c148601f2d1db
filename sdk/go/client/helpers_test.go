package client_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// fakeTransport is a network of nodes with the responses of a test, in virtual time.
type fakeTransport struct {
	mu       sync.Mutex
	began    time.Time
	requests []recordedRequest
	reply    func(n int, r *http.Request, body string) (*http.Response, error)
}

func (s *fakeTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	var body []byte
	if r.Body != nil {
		var err error
		if body, err = io.ReadAll(r.Body); err != nil {
			return nil, err
		}
	}

	s.mu.Lock()
	n := len(s.requests)
	s.requests = append(s.requests, recordedRequest{time.Since(s.began), r.URL.Host, r.URL.RequestURI(), string(body)})
	s.mu.Unlock()
	return s.reply(n, r, string(body))
}

type recordedRequest struct {
	at   time.Duration
	host string
	path string
	body string
}

func newResponse(status int, media, body string, headers ...string) *http.Response {
	h := http.Header{"Content-Type": {media}}
	for i := 0; i < len(headers); i += 2 {
		h.Set(headers[i], headers[i+1])
	}
	return &http.Response{StatusCode: status, Header: h, Body: io.NopCloser(strings.NewReader(body))}
}

func problemResponse(status int, headers ...string) *http.Response {
	return newResponse(status, wire.MediaProblem, fmt.Sprintf(`{"type":"about:blank","title":"t","status":%d,"detail":"d"}`, status), headers...)
}

func newClient(t *testing.T, s *fakeTransport, cfg client.Config) *client.Client {
	t.Helper()
	s.began = time.Now()
	cfg.HTTPClient = &http.Client{Transport: s}
	if cfg.URLs == nil {
		cfg.URLs = []string{"http://one"}
	}

	c, err := client.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

var errRefused = &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("connection refused")}

func receiptJSON(digest string, code pci.Code) string {
	b, err := json.Marshal(outcome.Receipt{
		Version:  1,
		Digest:   digest,
		Code:     code,
		Name:     code.String(),
		Finality: outcome.FinalityRefused,
		Message:  "m",
	})
	if err != nil {
		panic(err)
	}
	return string(b)
}

func mustParse(t *testing.T, text string) pci.Value {
	t.Helper()
	v, err := pci.Parse([]byte(text), pci.Limits{})
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// checkErrorContains fails the test unless err has the given text in its message.
func checkErrorContains(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil {
		t.Fatalf("got no error, want one with %q", text)
	}
	if !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want an error with %q", err, text)
	}
}

func checkErrorIsNot(t *testing.T, err, target error) {
	t.Helper()
	if errors.Is(err, target) {
		t.Errorf("got %v, want it not to match %v", err, target)
	}
}

func jsonResponse(media string, document any) *http.Response {
	return newResponse(http.StatusOK, media, string(check.Must(json.Marshal(document))))
}

// newJSONClient returns a client of a node that responds to each request with the document that serve returns.
func newJSONClient(t *testing.T, serve func(*http.Request) any) *client.Client {
	t.Helper()
	node := &fakeTransport{reply: func(_ int, r *http.Request, _ string) (*http.Response, error) {
		return jsonResponse(wire.MediaJSON, serve(r)), nil
	}}
	return newClient(t, node, client.Config{RetriesMax: -1})
}
