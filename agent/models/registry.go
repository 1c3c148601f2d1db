package models

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
)

// ErrUnknownModel is wrapped by the error for a name that no backend serves.
var ErrUnknownModel = errors.New("unknown model")

// Target is a model on a backend.
type Target struct {
	// Backend has the tier pool for a model that Ollama runs in its cloud.
	Backend Backend `json:"-"`
	Model   string  `json:"model"` // the name that the backend knows
	// Price is nil if it is unknown. Edge and local are free by default.
	Price *Price `json:"price,omitempty"`
	// Weights is sha256:HEX of the GGUF file, ollama:HEX of Ollama's manifest, or "" if unknown.
	Weights   string `json:"weights,omitempty"`
	Context   int64  `json:"context,omitempty"`   // in tokens; 0 if unknown
	Truncates bool   `json:"truncates,omitempty"` // the backend silently cuts a prompt that exceeds Context
	// Closes says that the backend silently closes a connection after a stream, so the next request on it would fail.
	Closes bool `json:"-"`
	// MaxOutput is the number of tokens to assume for a response if the request sets no limit.
	MaxOutput int64             `json:"max_output,omitempty"`
	Why       string            `json:"why,omitempty"` // why the name leads here
	Skipped   []Skipped         `json:"-"`             // the choices of its alias that lead to no model
	Transport http.RoundTripper `json:"-"`             // it follows no redirect and decompresses nothing
}

// Skipped is a choice of an alias that leads to no model, so that no request is tried there.
type Skipped struct {
	Reason string
	Down   bool // the backend may have the model when it is back
}

// MayHaveCut reports whether the backend may have dropped a part of a prompt without an error. Ollama drops old
// messages first, so its count of the input can be far below the context. A token is therefore assumed to have only
// three bytes.
func (t *Target) MayHaveCut(textBytes, inputTokens int64) bool {
	return t.Truncates && max(textBytes/3, inputTokens+1) >= t.Context
}

// maxOutputDefault is [Target.MaxOutput] if the file has none, and the context is not smaller.
const maxOutputDefault = 4096

// Options configure a [Registry].
type Options struct {
	Dir    string                              // the home, which has the cache
	Config func() (*Config, error)             // returns the active configuration; it is called for each request
	Peer   func(addr string) http.RoundTripper // returns the transport to a peer; nil if this process reaches no peers
}

// Registry routes requests. It is safe for concurrent use.
type Registry struct {
	opts      Options
	transport *http.Transport
	cache     *cache
	used      chan struct{} // wakes Run when a backend is used

	mu      sync.Mutex
	servers map[string]*server // by name of the backend
}

// New returns a registry. Call [Registry.Run] if it serves more than one command.
func New(opts Options) *Registry {
	transport := &http.Transport{
		Proxy:       proxyForTLS,
		DialContext: (&net.Dialer{Timeout: 5 * time.Second}).DialContext, TLSHandshakeTimeout: 10 * time.Second,
		ForceAttemptHTTP2: true, DisableCompression: true, MaxIdleConnsPerHost: 64,
		// llama.cpp closes a connection after 5 s, and a request sent at that moment would fail.
		IdleConnTimeout: 4 * time.Second,
	}

	return &Registry{
		opts:      opts,
		transport: transport,
		cache:     newCache(opts.Dir),
		used:      make(chan struct{}, 1),
		servers:   map[string]*server{},
	}
}

// proxyForTLS uses the environment's proxy only for https, because it could read other prompts.
func proxyForTLS(r *http.Request) (*url.URL, error) {
	if r.URL.Scheme != "https" {
		return nil, nil //nolint:nilnil // no proxy
	}
	return http.ProxyFromEnvironment(r)
}

// Route returns the targets to try for a model's name, in order. api is one of [APIs], or "" for any. The name is an
// alias, BACKEND/MODEL, a backend with one model, or a model. A plain model name goes only to the nearest tier that
// offers the model.
//
// Route asks a backend only if it has no recent survey of it, such as for the first request after a pause.
func (r *Registry) Route(ctx context.Context, api, model string) ([]Target, error) {
	c, err := r.opts.Config()
	if err != nil {
		return nil, err
	}

	targets, skipped := r.route(ctx, c, model, false)
	if len(targets) == 0 { // the model may be new
		targets, skipped = r.route(ctx, c, model, true)
	}
	if len(targets) == 0 && len(skipped) > 0 {
		reasons, down := Reasons(skipped)
		if down {
			return nil, fmt.Errorf("no backend is available for alias %s: %s", model, strings.Join(reasons, "; "))
		}
		return nil, fmt.Errorf("%w in alias %s: %s; see `bizra models list`",
			ErrUnknownModel, model, strings.Join(reasons, "; "))
	}

	if len(targets) == 0 {
		return nil, r.unknownModelError(ctx, c, model)
	}

	first := targets[0].Backend
	farthest := Pool
	targets = slices.DeleteFunc(targets, func(t Target) bool {
		if IsFarther(t.Backend.Tier, farthest) {
			return true
		}

		// The choice of an API must not show the prompt to a less private tier.
		lacksAPI := api != "" && !t.Backend.supportsAPI(api)
		if lacksAPI {
			farthest = t.Backend.Tier
		}
		return lacksAPI
	})
	if len(targets) == 0 {
		return nil, fmt.Errorf("%w for the %s API: %q is on backend %s, which supports only %s, "+
			"and the gateway does not translate between APIs",
			ErrUnknownModel, api, model, first.Name, strings.Join(first.APIs, ", "))
	}
	return targets, nil
}

// NoModel is the [Target.Model] of a request that is for no model, such as an upload.
const NoModel = "none"

// ErrNoBackend is wrapped by the error of [Registry.RouteToBackend] if no single backend fits.
var ErrNoBackend = errors.New("a backend is required because the request does not specify a model")

// RouteToBackend returns the one target of a request that names no model: the backend with the given name, or without
// a name, the only one that speaks the API. It never guesses, because a file could leave for a farther tier.
func (r *Registry) RouteToBackend(api, name string) ([]Target, error) {
	c, err := r.opts.Config()
	if err != nil {
		return nil, err
	}

	var choices []string
	for _, b := range c.backendsByTier() {
		if b.Peer == "" && b.supportsAPI(api) {
			choices = append(choices, b.Name)
		}
	}

	why := "specified in the request"
	if name == "" && len(choices) == 1 {
		name = choices[0]
		why = "the only backend that supports API " + api
	}
	if !slices.Contains(choices, name) {
		return nil, fmt.Errorf("%w; the backends that support the %s API are %q", ErrNoBackend, api, choices)
	}
	return []Target{{Backend: c.backend(name), Model: NoModel, Why: why, Transport: r.transport}}, nil
}

func (r *Registry) route(ctx context.Context, c *Config, name string, anew bool) (targets []Target, skipped []Skipped) {
	add := func(b Backend, model, why string) {
		if t, ok := r.buildTarget(b, r.currentSurvey(ctx, b, anew), model); ok {
			t.Why = why
			targets = append(targets, t)
		}
	}
	if !isValidName(name) {
		return nil, nil
	}
	if _, ok := c.Aliases[name]; ok {
		return r.routeAlias(ctx, c, name, anew)
	}

	farthest := Backend{Tier: Pool}
	if backend, model, _ := strings.Cut(name, "/"); c.Backends[backend].Tier != "" {
		// If the backend lacks the model or is down, a pattern of a farther tier must not get its prompts.
		farthest = c.backend(backend)
		add(farthest, model, "specified in the request")
		if len(targets) > 0 {
			return targets, nil
		}
	}

	for _, b := range c.backendsByTier() {
		if slices.ContainsFunc(targets, func(t Target) bool { return byTier(t.Backend, b) < 0 }) {
			break
		}
		add(b, name, "the nearest tier with this model")
	}

	// A cloud model of Ollama is farther than its backend.
	return slices.DeleteFunc(slices.Clone(targets), func(t Target) bool {
		isNearer := func(other Target) bool { return byTier(other.Backend, t.Backend) < 0 }
		return byTier(t.Backend, farthest) > 0 || slices.ContainsFunc(targets, isNearer)
	}), nil
}

// routeAlias returns the targets of an alias. Each says why earlier choices were skipped. After a choice that may have
// a typo, it leaves out the less private tiers.
func (r *Registry) routeAlias(
	ctx context.Context, c *Config, name string, anew bool,
) (targets []Target, skipped []Skipped) {
	farthest := Pool
	for i, entry := range c.Aliases[name] {
		backend, model, _ := strings.Cut(entry, "/")
		b := c.backend(backend)
		s := r.currentSurvey(ctx, b, anew)
		t, ok := r.buildTarget(b, s, model)
		if !ok && !s.isDown() && !IsFarther(b.Tier, farthest) {
			farthest = b.Tier
		}

		switch {
		case ok && IsFarther(t.Backend.Tier, farthest):
			reason := fmt.Sprintf("backend %s is less private, so it gets no prompt until that is corrected", backend)
			skipped = append(skipped, Skipped{Reason: reason})
		case ok:
			earlier, _ := Reasons(skipped)
			choice := fmt.Sprintf("choice %d of %d for alias %s", i+1, len(c.Aliases[name]), name)
			t.Why = strings.Join(append([]string{choice}, earlier...), "; ")
			targets = append(targets, t)
		case s.isDown():
			skipped = append(skipped, Skipped{
				Reason: fmt.Sprintf("backend %s is down: %v", backend, s.err),
				Down:   true,
			})
		case s.err != nil:
			reason := fmt.Sprintf("backend %s has a wrong url or key: %v", backend, s.err)
			skipped = append(skipped, Skipped{Reason: reason})
		case model == "":
			skipped = append(skipped, Skipped{
				Reason: fmt.Sprintf("backend %s does not serve exactly one model, so the alias must specify one",
					backend),
			})
		default:
			skipped = append(skipped, Skipped{Reason: fmt.Sprintf("backend %s does not serve model %q",
				backend, model)})
		}
	}

	for i := range targets {
		targets[i].Skipped = skipped
	}
	return targets, skipped
}

// Reasons returns why choices were skipped, and whether a backend among them is down.
func Reasons(skipped []Skipped) (reasons []string, down bool) {
	for _, s := range skipped {
		reasons = append(reasons, s.Reason)
		down = down || s.Down
	}
	return reasons, down
}

func (c *Config) backend(name string) Backend {
	b := c.Backends[name]
	b.Name = name
	return b
}

// backendsByTier returns the backends, the nearest first.
func (c *Config) backendsByTier() (all []Backend) {
	for name := range c.Backends {
		all = append(all, c.backend(name))
	}
	slices.SortFunc(all, func(a, b Backend) int { return cmp.Or(byTier(a, b), cmp.Compare(a.Name, b.Name)) })
	return all
}

// IsFarther reports whether a tier is less private than another.
func IsFarther(tier, than string) bool { return byTier(Backend{Tier: tier}, Backend{Tier: than}) > 0 }

// IsDownStatus reports whether an HTTP status says that a backend is unavailable or overloaded. Any other error may be
// a mistake in the request or in models.yaml.
func IsDownStatus(status int) bool {
	isFault := status >= http.StatusInternalServerError && status != http.StatusNotImplemented
	return isFault || status == http.StatusRequestTimeout || status == http.StatusTooManyRequests
}

func byTier(a, b Backend) int { return slices.Index(Tiers(), a.Tier) - slices.Index(Tiers(), b.Tier) }

// modelNames returns the models of a backend: those that it serves, and the entries of the file.
func modelNames(b Backend, s *survey) []string {
	all := slices.AppendSeq(slices.Collect(maps.Keys(s.models)), maps.Keys(b.Models))
	slices.Sort(all)
	return slices.Compact(all)
}

// Names returns the sorted names that a request can have, except those that only a pattern matches. It asks no backend
// of the pool.
func (r *Registry) Names(ctx context.Context) ([]string, error) {
	c, err := r.opts.Config()
	if err != nil {
		return nil, err
	}

	all := slices.Collect(maps.Keys(c.Aliases))
	for _, b := range c.backendsByTier() {
		s := r.currentSurvey(ctx, b, true)
		for _, model := range append(modelNames(b, s), "") {
			if _, ok := r.buildTarget(b, s, model); ok {
				all = append(all, cmp.Or(model, b.Name), strings.TrimSuffix(b.Name+"/"+model, "/"))
			}
		}
	}

	slices.Sort(all)
	return slices.Compact(all), nil
}

// buildTarget combines what the file and the backend say about a model. "" is the backend's only model.
func (r *Registry) buildTarget(backend Backend, surveyed *survey, model string) (Target, bool) {
	if model == "" {
		only := slices.Collect(maps.Keys(surveyed.models))
		if len(only) == 0 {
			only = slices.Collect(maps.Keys(backend.Models))
		}
		if len(only) != 1 {
			return Target{}, false
		}
		model = only[0]
	}

	entry, declared := backend.declaredModel(model)
	// Ollama lists a model without a tag under its default tag.
	if _, ok := surveyed.models[model+":latest"]; ok {
		model += ":latest"
	}

	found, served := surveyed.models[model]

	// A cloud model runs elsewhere, even if the backend that offers it is near.
	if found.remote || strings.HasSuffix(model, ":cloud") || strings.HasSuffix(model, "-cloud") {
		backend.Tier = Pool
	}

	// llama.cpp responds to any name, and Ollama to other spellings of a cloud model. So only their own lists say which
	// model responds, and where.
	localOllama := surveyed.kind == ollama && backend.Tier != Pool
	if !served && (!declared || surveyed.kind == llamaCpp || localOllama) {
		return Target{}, false
	}

	t := Target{
		Backend:   backend,
		Model:     model,
		Context:   cmp.Or(found.context, entry.Context),
		Truncates: localOllama,
		Transport: r.transportTo(backend),
	}
	t.Closes = surveyed.kind == llamaCpp
	if t.Truncates {
		t.Context = cmp.Or(t.Context, ollamaContextMin)
	}

	t.MaxOutput = cmp.Or(entry.MaxOutput, min(cmp.Or(t.Context, maxOutputDefault), maxOutputDefault))
	t.Weights = cmp.Or(r.cache.digest(found.weights), r.cache.digest(entry.Weights))

	// Without a declared price, a model is free, except in the pool, where its price is unknown.
	t.Price = entry.price()
	if t.Price == nil && backend.Tier != Pool {
		t.Price = &Price{}
	}

	return t, true
}

func (r *Registry) transportTo(b Backend) http.RoundTripper {
	if b.Peer != "" && r.opts.Peer != nil {
		return r.opts.Peer(b.Peer)
	}
	if b.Peer != "" {
		return noPeers{}
	}
	return r.transport
}

type noPeers struct{}

func (noPeers) RoundTrip(*http.Request) (*http.Response, error) {
	return nil, errors.New("this process can't connect to peers")
}

// unknownModelError returns the error for a name without a target. It lists the names that have one.
func (r *Registry) unknownModelError(ctx context.Context, c *Config, model string) error {
	known := slices.Sorted(maps.Keys(c.Aliases))
	down := ""
	for _, b := range c.backendsByTier() {
		s := r.currentSurvey(ctx, b, false)
		known = append(known, modelNames(b, s)...)
		if named, _, _ := strings.Cut(model, "/"); named == b.Name && s.isDown() {
			return fmt.Errorf("backend %s is down: %w", b.Name, s.err)
		}
		if s.err != nil {
			down += fmt.Sprintf("; backend %s is down: %v", b.Name, s.err)
		}
	}

	if len(c.Backends) == 0 {
		return fmt.Errorf("%w %.80q: no backends are configured: start llama.cpp or Ollama, "+
			"then run `bizra models add`",
			ErrUnknownModel, model)
	}

	return fmt.Errorf("%w %.80q: available models are %.1000s%s; see `bizra models list`",
		ErrUnknownModel, model, cmp.Or(strings.Join(known, ", "), "none"), down)
}
