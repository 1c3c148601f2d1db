package integration_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// batchProxy is a proxy in front of a node that can interfere with batches.
type batchProxy struct {
	url      string
	t        *testing.T
	node     *nodetest.Node
	mu       sync.Mutex
	next     func(lines [][]byte) (response []byte) // handles the next batch; a nil response is lost
	requests int
}

// interceptNext lets handle respond to the next batch in place of the node.
func (m *batchProxy) interceptNext(handle func(lines [][]byte) []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.next = handle
}

func (m *batchProxy) requestCount() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.requests
}

// forward sends lines to the node, and returns its response.
func (m *batchProxy) forward(lines [][]byte) (response []byte) {
	if len(lines) == 0 {
		return nil
	}

	r, err := http.NewRequestWithContext(context.Background(), http.MethodPost, m.node.URL+"/v1/proofs", bytes.NewReader(bytes.Join(lines, nil)))
	if err == nil {
		r.Header.Set("Content-Type", wire.MediaNDJSON)
		var got *http.Response
		if got, err = http.DefaultClient.Do(r); err == nil {
			defer got.Body.Close()
			response, err = io.ReadAll(got.Body)
		}
	}

	if err != nil {
		m.t.Error(err)
	}
	return response
}

// pauseNextBatch forwards the first lines of the next batch, calls do, and then forwards the rest.
func (m *batchProxy) pauseNextBatch(first int, do func()) {
	m.interceptNext(func(lines [][]byte) []byte {
		response := m.forward(lines[:first])
		do()
		return append(response, m.forward(lines[first:])...)
	})
}

func newBatchProxy(t *testing.T, n *nodetest.Node) *batchProxy {
	t.Helper()
	at, err := url.Parse(n.URL)
	check.NoError(t, err)
	m, proxy := &batchProxy{t: t, node: n}, httputil.NewSingleHostReverseProxy(at)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Content-Type") != wire.MediaNDJSON {
			proxy.ServeHTTP(w, r)
			return
		}

		m.mu.Lock()
		defer m.mu.Unlock()

		handle := m.forward
		m.requests++
		if m.next != nil {
			handle, m.next = m.next, nil
		}

		body, _ := io.ReadAll(r.Body)
		w.Header().Set("Content-Type", wire.MediaNDJSON)
		_, _ = w.Write(handle(slices.Collect(bytes.Lines(body))))
	}))
	t.Cleanup(s.Close)
	m.url = s.URL
	return m
}

// problemLine returns a node's error response to one line of a batch.
func problemLine(code pci.Code) string {
	return fmt.Sprintf(`{"type":"about:blank","title":"t","status":500,"detail":"The node says so.","code":%d,"name":%q}`,
		code, code)
}

// lossyNetwork can lose the requests that submit proofs, or only their responses.
type lossyNetwork struct{ losesProofs, losesReceipts atomic.Bool }

func (n *lossyNetwork) RoundTrip(request *http.Request) (*http.Response, error) {
	submits := request.Method == http.MethodPost
	if submits && n.losesProofs.Load() {
		return nil, errors.New("the request is lost")
	}

	response, err := http.DefaultTransport.RoundTrip(request)
	if err == nil && submits && n.losesReceipts.Load() {
		return nil, errors.Join(errors.New("the response is lost"), response.Body.Close())
	}
	return response, err
}
