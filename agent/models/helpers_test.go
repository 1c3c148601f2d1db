package models

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
)

// fakeNetwork has the servers of a test. Each is a set of responses by path, under its host and port.
type fakeNetwork struct {
	mu       sync.Mutex
	servers  map[string]map[string]string
	received []string // host, path and credentials of each request
}

func (n *fakeNetwork) setServer(host string, responses map[string]string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.servers[host] = responses
}

func (n *fakeNetwork) requests() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.received
}

func (n *fakeNetwork) RoundTrip(r *http.Request) (*http.Response, error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	n.received = append(n.received, r.URL.Host+r.URL.Path+" "+r.Header.Get("Authorization"))
	if n.servers[r.URL.Host] == nil {
		return nil, net.UnknownNetworkError("connection refused")
	}

	body, ok := n.servers[r.URL.Host][r.URL.Path]
	w := httptest.NewRecorder()
	if strings.HasPrefix(body, "wrong key") {
		w.WriteHeader(http.StatusUnauthorized)
	} else if !ok {
		w.WriteHeader(http.StatusNotFound)
	}

	_, _ = w.WriteString(body)
	return w.Result(), nil
}

const llamaHost, ollamaHost = "127.0.0.1:8080", "127.0.0.1:11434"

func llamaResponses(name, file string) map[string]string {
	return map[string]string{
		"/v1/models": `{"data":[{"id":"` + name + `","owned_by":"llamacpp"}]}`,
		"/props":     `{"model_path":"` + file + `","default_generation_settings":{"n_ctx":1024}}`,
	}
}

func newFakeNetwork() *fakeNetwork {
	return &fakeNetwork{servers: map[string]map[string]string{llamaHost: llamaResponses("smol.gguf", "smol.gguf"), ollamaHost: {
		"/v1/models": `{"data":[{"id":"gpt-oss:20b"},{"id":"qwen:latest"},{"id":"big:cloud"},{"id":"copy:latest"}]}`,
		"/api/tags": `{"models":[{"name":"gpt-oss:20b","digest":"aa"},{"name":"qwen:latest","digest":"bb"},{"name":"big:cloud","digest":"cc"},
			{"name":"copy:latest","digest":"dd","remote_host":"https://ollama.com"}]}`,
		"/api/ps": `{"models":[{"name":"qwen:latest","digest":"bb","context_length":8192}]}`,
	}, "gpu:8000": {"/v1/models": `{"data":[{"id":"qwen"},{"id":"org/large"}]}`}}}
}

const allTiersConfig = `
backends:
  llama: {tier: edge, url: "http://127.0.0.1:8080"}
  ollama: {tier: edge, url: "http://localhost:11434/v1"}
  team: {tier: local, url: "http://gpu:8000"}
  openai:
    tier: pool
    url: https://api.example.com/v1
    apis: [chat]
    models:
      gpt-*: {}
      gpt-mini*: {input: 0.25, cached: 0.025, output: 2, max_output: 100}
aliases:
  fast: [llama, team/qwen, openai/gpt-mini]
`

func newTestRegistry(t testing.TB, dir, file string, n *fakeNetwork) *Registry {
	t.Helper()
	c, err := Parse([]byte(strings.ReplaceAll(file, "localhost", "127.0.0.1")))
	if err != nil {
		t.Fatal(err)
	}
	r := New(Options{Dir: dir, Config: func() (*Config, error) { return c, nil }})
	r.transport = &http.Transport{TLSNextProto: map[string]func(string, *tls.Conn) http.RoundTripper{}}
	r.transport.RegisterProtocol("http", n)
	r.transport.RegisterProtocol("https", n)
	return r
}

func describeRoute(ctx context.Context, r *Registry, api, name string) string {
	targets, err := r.Route(ctx, api, name)
	if err != nil {
		return fmt.Sprint(errors.Is(err, ErrUnknownModel), " ", err)
	}
	var all []string
	for _, t := range targets {
		all = append(all, t.Backend.Tier+" "+t.Backend.Name+"/"+t.Model)
	}
	return strings.Join(all, ", ")
}
