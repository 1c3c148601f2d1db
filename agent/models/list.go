package models

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"

	"github.com/bizra/bizra/internal/strictyaml"
)

// Health of a backend.
const (
	Up        = "up"
	Down      = "down"
	Unchecked = "not checked" // only a client's request can show it
)

// Listing describes the backends for a person. It contains no key.
type Listing struct {
	Gateway  string              `json:"gateway"`  // its URL
	Backends []Status            `json:"backends"` // the nearest first
	Aliases  map[string][]string `json:"aliases,omitempty"`
	Faults   map[string][]string `json:"faults,omitempty"` // by alias, the choices whose backend lacks the model
	// Found lists the servers on this machine that the person has not confirmed. They get no requests.
	Found []Status `json:"found,omitempty"`
}

// Status describes a backend.
type Status struct {
	Name    string   `json:"name"`
	Tier    string   `json:"tier"`
	Address string   `json:"address"`        // URL or multiaddr
	Kind    string   `json:"kind,omitempty"` // llama.cpp or Ollama
	Health  string   `json:"health"`
	Problem string   `json:"problem,omitempty"` // why it is down
	Models  []Listed `json:"models"`
	// Payment says in words what a peer is paid in credits. The prices of Models are only dollars.
	Payment string `json:"payment,omitempty"`
}

// Listed is a model of a [Status].
type Listed struct {
	Target
	BackendName string `json:"backend"`
	Tier        string `json:"tier"`
}

// Listed returns a target with the name and the tier of its backend, which its own JSON lacks.
func (t *Target) Listed() Listed { return Listed{*t, t.Backend.Name, t.Backend.Tier} }

// List asks all backends whether they are up, and looks for llama.cpp and Ollama on their usual ports. It takes at most
// some seconds.
func (r *Registry) List(ctx context.Context) (*Listing, error) {
	cfg, err := r.opts.Config()
	if err != nil {
		return nil, err
	}

	backends := cfg.backendsByTier()
	for _, address := range []string{"http://127.0.0.1:8080", "http://127.0.0.1:11434"} {
		if cfg.BackendAt(address) == "" {
			backends = append(backends, Backend{Tier: Edge, URL: address})
		}
	}

	all := make([]Status, len(backends))
	var asking sync.WaitGroup
	for i, b := range backends {
		asking.Go(func() { all[i] = r.Check(ctx, b) })
	}

	// The models are fetched now, so that the aliases need not wait for one backend after another.
	for _, b := range cfg.backendsByTier() {
		asking.Go(func() { r.currentSurvey(ctx, b, false) })
	}
	asking.Wait()

	faults := map[string][]string{}
	for name := range cfg.Aliases {
		_, skipped := r.routeAlias(ctx, cfg, name, false)
		if reasons, _ := Reasons(slices.DeleteFunc(skipped, func(s Skipped) bool { return s.Down })); len(reasons) > 0 {
			faults[name] = reasons
		}
	}

	// The usual ports come after the configured backends, and are listed only if a known server responded there.
	n := len(cfg.Backends)
	found := slices.DeleteFunc(all[n:], func(s Status) bool { return s.Kind == "" })
	return &Listing{
		Gateway:  "http://" + cfg.Address(),
		Backends: all[:n:n],
		Aliases:  cfg.Aliases,
		Faults:   faults,
		Found:    found,
	}, nil
}

// ListHashed is [Registry.List] with the digests of all weights. If that takes time, it calls slow first.
func (r *Registry) ListHashed(ctx context.Context, slow func()) (*Listing, error) {
	l, err := r.List(ctx)
	if err != nil || len(r.cache.wanted) == 0 {
		return l, err
	}
	slow()
	r.Hash(ctx)
	return r.List(ctx)
}

// BackendAt returns the name of the backend at a URL's host and port, or "".
func (c *Config) BackendAt(address string) string {
	host := func(address string) string {
		u, err := url.Parse(address)
		if err != nil {
			return ""
		}
		return strings.Replace(u.Host, "localhost", "127.0.0.1", 1)
	}

	for _, b := range c.backendsByTier() {
		if b.URL != "" && host(b.URL) == host(address) {
			return b.Name
		}
	}

	return ""
}

// Check asks a backend for its models. One without a name gets that of its kind.
func (r *Registry) Check(ctx context.Context, backend Backend) Status {
	status := Status{Tier: backend.Tier, Address: backend.URL + backend.Peer, Health: Unchecked, Models: []Listed{}}
	if prices := backend.CreditsPerMillion; CheckCredits(prices) == nil {
		status.Payment = fmt.Sprintf("%g/%g credits per million input/output tokens, paid to %s; at most %g per day",
			prices[0], prices[1], backend.PayTo, backend.CreditsPerDay)
	}

	s := &survey{}
	if _, fault := backend.check(); fault != "" {
		return Status{Health: Down, Problem: fault}
	}
	if backend.Key != Passthrough && (backend.Peer == "" || r.opts.Peer != nil) {
		s = r.surveyBackend(ctx, backend)
		status.Health = Up
		if s.err != nil {
			status.Health = Down
			status.Problem = s.err.Error()
		}
	}

	status.Kind = s.kind
	status.Name = cmp.Or(backend.Name, strings.ToLower(strings.TrimSuffix(s.kind, ".cpp")), backend.Tier)
	if backend.Tier == Pool {
		s = &survey{}
	}

	for _, name := range modelNames(backend, s) {
		if t, ok := r.buildTarget(backend, s, strings.TrimSuffix(name, "*")); ok {
			t.Model = name
			status.Models = append(status.Models, t.Listed())
		}
	}

	return status
}

// Hash computes the digests that earlier calls lacked. It is for a process that does not call [Registry.Run].
func (r *Registry) Hash(ctx context.Context) {
	for len(r.cache.wanted) > 0 {
		r.cache.hash(ctx, <-r.cache.wanted)
	}
}

// Add returns the text of models.yaml with one more backend, and keeps its comments.
func Add(text []byte, name, tier, address string) ([]byte, error) {
	if _, err := Parse(text); err != nil {
		return nil, err
	}
	if strictyaml.Line(text, "backends") == 0 {
		text = append(slices.Clip(text), "\nbackends:\n"...)
	}

	var file, entry yaml.Node
	if err := yaml.Unmarshal(text, &file); err != nil {
		return nil, fmt.Errorf("failed to add the backend: %w", err)
	}
	if err := entry.Encode(map[string]map[string]string{name: {"tier": tier, "url": address}}); err != nil {
		return nil, fmt.Errorf("failed to add the backend: %w", err)
	}

	for i, pairs := 0, file.Content[0].Content; i+1 < len(pairs); i += 2 {
		if all := pairs[i+1]; pairs[i].Value == "backends" {
			all.Kind = yaml.MappingNode
			all.Tag = ""
			all.Value = ""
			all.Content = append(all.Content, entry.Content...)
		}
	}

	var next strings.Builder
	out := yaml.NewEncoder(&next)
	out.SetIndent(2)
	if err := out.Encode(&file); err != nil {
		return nil, fmt.Errorf("failed to add the backend: %w", err)
	}

	c, err := Parse([]byte(next.String()))
	if err == nil && c.Backends[name].URL != address {
		err = errors.New("the file can't be edited automatically: add the backend manually, then run `bizra hook sign`")
	}
	return []byte(next.String()), err
}
