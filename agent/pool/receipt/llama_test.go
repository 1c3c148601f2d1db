package receipt

import (
	"errors"
	"io"
	"net/http"
	"testing"
	"testing/iotest"
)

var errInjected = errors.New("injected fault")

// failingLlama fails the request with the number failAt, before or in its response. It leaves out /detokenize,
// whose errors also stand for unknown tokens.
type failingLlama struct {
	fakeLlama
	requests, failAt int
	inBody           bool
}

func (m *failingLlama) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Path == "/detokenize" {
		return m.fakeLlama.RoundTrip(r)
	}

	m.requests++
	switch {
	case m.requests != m.failAt:
		return m.fakeLlama.RoundTrip(r)
	case m.inBody:
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(iotest.ErrReader(errInjected))}, nil
	}
	return nil, errInjected
}

func TestServer_ReportsFailedRequests(t *testing.T) {
	model := fakeLlama{ends: 12}
	honest, sent := serveWithReceipt(t, model.open(t), "call", chatRequest(`,"temperature":0`))
	sample, _ := serveWithReceipt(t, fakeLlama{ends: 12, rounding: 0.05}.open(t), "call", honest.Request)

	for name, run := range map[string]func(*Server) error{
		"Open": func(s *Server) error {
			_, err := Open(t.Context(), s.Client, s.URL, s.Weights)
			return err
		},
		"Finish": func(s *Server) error {
			return s.Finish(t.Context(), &Receipt{Call: "call", Path: chatPath, Request: honest.Request, Sampling: honest.Sampling}, sent)
		},
		"Audit": func(s *Server) error {
			got, err := s.Audit(t.Context(), mustSign(t, honest), 2, nil, ignoreProgress)
			if err == nil && got.Verdict != Exact {
				return errors.New(got.Verdict + ": " + got.Reason)
			}
			return err
		},
		"Calibrate": func(s *Server) error {
			_, err := s.Calibrate(t.Context(), []*Receipt{sample}, ignoreProgress)
			return err
		},
	} {
		for k := 1; ; k++ {
			backend := &failingLlama{fakeLlama: model, failAt: k, inBody: k%2 == 0}
			s := model.open(t)
			s.Client = &http.Client{Transport: backend}
			err := run(s)
			if backend.requests < k {
				if err != nil || k == 1 {
					t.Errorf("%s without a fault: %v after %d requests", name, err, backend.requests)
				}
				break
			}
			if !errors.Is(err, errInjected) {
				t.Errorf("%s with a fault in request %d: %v, want that fault", name, k, err)
			}
		}
	}
}

// flakyTokenizer fails its first request to /detokenize.
type flakyTokenizer struct {
	fakeLlama
	hasFailed bool
}

func (m *flakyTokenizer) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Path == "/detokenize" && !m.hasFailed {
		m.hasFailed = true
		return nil, errInjected
	}
	return m.fakeLlama.RoundTrip(r)
}

func TestAudit_DoesNotBlameProviderForOwnTokenizer(t *testing.T) {
	model := fakeLlama{ends: 12}
	honest, _ := serveWithReceipt(t, model.open(t), "call", chatRequest(`,"temperature":0`))

	flaky := &flakyTokenizer{fakeLlama: model}
	auditor := model.open(t)
	auditor.Client = &http.Client{Transport: flaky}
	if reason, err := auditor.findContradiction(t.Context(), honest); reason != "" || err != nil || !flaky.hasFailed {
		t.Errorf("got %q and %v after a fault (%t), want no contradiction", reason, err, flaky.hasFailed)
	}
}
