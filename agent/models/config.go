// Package models routes model requests to backends.
//
// [Parse] reads models.yaml. A [Registry] queries the backends for their models and resolves a model name to its
// targets. Requests are routed only to configured backends, and to a more remote tier only if an alias allows it. The
// package does not forward requests or enforce rules.
package models

import (
	"fmt"
	"maps"
	"net"
	"net/url"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bizra/bizra/internal/strictyaml"
)

// The tiers say who reads a prompt.
const (
	Edge  = "edge"  // this machine
	Local = "local" // the team's server
	Pool  = "pool"  // anybody else: a provider, or another node
)

// Tiers returns the tiers, the nearest first.
func Tiers() []string { return []string{Edge, Local, Pool} }

// APIs returns the names of the APIs that a backend may speak.
func APIs() []string { return []string{"chat", "responses", "embeddings", "messages"} }

// Passthrough is the [Backend.Key] of a backend that gets the client's own credentials.
const Passthrough = "passthrough"

// DefaultPort is the gateway's port, unless the file names another.
const DefaultPort = 8410 // below 8420, from which `bizra dev` takes one port for each node

// Limits of the file.
const (
	fileBytesMax = 64 << 10
	backendsMax  = 32
	nameBytesMax = 128
	dollarsMax   = 10_000 // for a million tokens
	tokensMax    = 1 << 30
	creditsMax   = 100_000 // for a million tokens, and for a day
)

// Config is the content of models.yaml.
type Config struct {
	Port     int                 `json:"port,omitempty" yaml:"port"`
	Backends map[string]Backend  `json:"backends,omitempty" yaml:"backends"`
	Aliases  map[string][]string `json:"aliases,omitempty" yaml:"aliases"` // each entry is BACKEND or BACKEND/MODEL
	// Embeddings is the BACKEND/MODEL that makes vectors for the memories in this machine's own region.
	Embeddings string `json:"embeddings,omitempty" yaml:"embeddings"`
}

// Address returns the host and the port of the gateway.
func (c *Config) Address() string {
	if c.Port == 0 {
		return fmt.Sprint("127.0.0.1:", DefaultPort)
	}
	return fmt.Sprint("127.0.0.1:", c.Port)
}

// Backend is a server of models.
type Backend struct {
	Name string `json:"-" yaml:"-"`
	Tier string `json:"tier" yaml:"tier"`
	URL  string `json:"url,omitempty" yaml:"url"`
	// APIAtRoot says that a URL without a path has OpenAI's APIs at its root. Most servers have them under /v1.
	APIAtRoot bool `json:"api_at_root,omitempty" yaml:"api_at_root"`
	// Peer is the multiaddr of a node that shares a model.
	Peer string   `json:"peer,omitempty" yaml:"peer"`
	APIs []string `json:"apis,omitempty" yaml:"apis"` // none means all
	// Key is file:PATH, env:NAME or [Passthrough], and never the key itself.
	Key string `json:"key,omitempty" yaml:"key"`
	// Headers and Query are added to each request. A value is a text, or file:PATH or env:NAME for a secret.
	Headers map[string]string `json:"headers,omitempty" yaml:"headers"`
	Query   map[string]string `json:"query,omitempty" yaml:"query"`
	// PlainHTTP lets a key go to another host without TLS.
	PlainHTTP bool             `json:"plain_http,omitempty" yaml:"plain_http"`
	Models    map[string]Model `json:"models,omitempty" yaml:"models"` // a name may end with *

	// PayTo is the owner that is paid for a peer's responses. Without it, nothing is paid.
	PayTo string `json:"pay_to,omitempty" yaml:"pay_to"`
	// CreditsPerMillion has the prices for a million tokens of input, and of output.
	CreditsPerMillion []float64 `json:"credits_per_million,omitempty" yaml:"credits_per_million"`
	// CreditsPerDay limits what all agents of this machine pay to the peer in a day, by UTC.
	CreditsPerDay float64 `json:"credits_per_day,omitempty" yaml:"credits_per_day"`
}

// Model is what the file says about a model. Prices are in US dollars for a million tokens.
type Model struct {
	Input     *float64 `json:"input,omitempty" yaml:"input"`
	Cached    *float64 `json:"cached,omitempty" yaml:"cached"`
	Output    *float64 `json:"output,omitempty" yaml:"output"`
	Context   int64    `json:"context,omitempty" yaml:"context"`
	MaxOutput int64    `json:"max_output,omitempty" yaml:"max_output"`
	Weights   string   `json:"weights,omitempty" yaml:"weights"` // a GGUF file, or sha256:HEX

	SpecialPrices `yaml:",inline"`
}

// Parse reads and checks the text of models.yaml. Its errors never quote a URL or a key.
func Parse(text []byte) (*Config, error) {
	if len(text) > fileBytesMax {
		return nil, fmt.Errorf("the file exceeds the limit of %d bytes: "+
			"use a pattern such as gpt-* to match multiple models",
			fileBytesMax)
	}

	cfg := &Config{}
	if err := strictyaml.Decode(text, cfg, "docs/reference/models.md"); err != nil {
		return nil, err
	}

	at := func(fault string, path ...string) error {
		return fmt.Errorf("line %d: %s", strictyaml.Line(text, path...), fault)
	}
	if cfg.Port < 0 || cfg.Port > 65535 {
		return nil, at("port must be between 1 and 65535", "port")
	}
	if err := cfg.checkBackends(at); err != nil {
		return nil, err
	}

	for _, name := range slices.Sorted(maps.Keys(cfg.Aliases)) {
		if !isValidName(name) || !cfg.areValidChoices(cfg.Aliases[name]) {
			fault := fmt.Sprintf("alias %.80q must list 1 to %d backends defined in this file, "+
				"each as BACKEND or BACKEND/MODEL", name, backendsMax)
			return nil, at(fault, "aliases", name)
		}
	}

	if cfg.Embeddings != "" && !cfg.hasValidEmbeddings() {
		return nil, at("embeddings must be BACKEND/MODEL, where BACKEND is defined in this file, "+
			"has a url and does not use passthrough", "embeddings")
	}
	return cfg, nil
}

// checkBackends returns the first fault of a backend or its models. at adds the line of a path in the file.
func (c *Config) checkBackends(at func(fault string, path ...string) error) error {
	if len(c.Backends) > backendsMax {
		return at(fmt.Sprintf("at most %d backends are allowed", backendsMax), "backends")
	}

	for _, name := range slices.Sorted(maps.Keys(c.Backends)) {
		b := c.Backends[name]
		if !isValidName(name) || strings.ContainsAny(name, "/*") {
			return at("a backend name must be a single short word without / or *", "backends", name)
		}
		if field, fault := b.check(); fault != "" {
			return at("backend "+name+": "+fault, "backends", name, field)
		}

		for _, model := range slices.Sorted(maps.Keys(b.Models)) {
			if fault := b.Models[model].check(model); fault != "" {
				return at(fmt.Sprintf("model %.80q: %s", model, fault), "backends", name, "models", model)
			}
		}
	}

	return nil
}

// areValidChoices reports whether an alias may list these entries.
func (c *Config) areValidChoices(entries []string) bool {
	unknown := slices.ContainsFunc(entries, func(entry string) bool {
		backend, _, _ := strings.Cut(entry, "/")
		return c.Backends[backend].Tier == "" || !isValidName(entry)
	})
	return !unknown && len(entries) > 0 && len(entries) <= backendsMax
}

func (c *Config) hasValidEmbeddings() bool {
	backend, model, _ := strings.Cut(c.Embeddings, "/")
	b := c.Backends[backend]
	return b.URL != "" && b.Key != Passthrough && isValidName(model)
}

// isValidName reports whether a name is fit for a proof, a header and a terminal.
func isValidName(name string) bool {
	unfit := func(r rune) bool { return r <= ' ' || r > '~' }
	return name != "" && len(name) <= nameBytesMax && !strings.ContainsFunc(name, unfit)
}

// check returns the first fault of a backend, and the name of the faulty field.
func (b *Backend) check() (field, fault string) {
	parsed, err := url.Parse(b.URL)
	isWebURL := err == nil && (parsed.Scheme == "http" || parsed.Scheme == "https") && parsed.Hostname() != ""
	switch {
	case !slices.Contains(Tiers(), b.Tier):
		return "tier", "tier must be edge (this machine), local (your team's server) or pool (any other server)"
	case (b.URL == "") == (b.Peer == ""):
		return "", "either url or peer is required, but not both"
	case err != nil, b.URL != "" && !isWebURL:
		return "url", "url must be in the form https://api.example.com/v1"
	case parsed.User != nil || strings.Contains(b.URL, "#"):
		return "url", "url must not contain a password or #, because it is logged: use `key` or `headers`"
	case b.Peer != "" && (b.Tier != Pool || b.Key != "" || !strings.Contains(b.Peer, "/p2p/")):
		return "peer", "a peer backend must have tier pool, no key, and the address printed by `bizra models share`"
	case b.Tier == Edge && !isLoopback(parsed.Hostname()):
		return "url", "tier edge means this machine, so the url host must be 127.0.0.1, [::1] or localhost: " +
			"use tier local or pool for other hosts"
	case b.Key != "" && b.Key != Passthrough && !namesSecret(b.Key):
		return "key", "key must be file:~/PATH, file:/PATH, env:NAME or passthrough: " +
			"do not put the key itself in this file"
	case b.sendsSecret() && parsed.Scheme == "http" && !isLoopback(parsed.Hostname()) && !b.PlainHTTP:
		return "url", "the key would be sent unencrypted: use https, or add `plain_http: true`"
	case slices.ContainsFunc(b.APIs, func(api string) bool { return !slices.Contains(APIs(), api) }):
		return "apis", "supported APIs are " + strings.Join(APIs(), ", ")
	case len(b.Models) == 0 && (b.Tier == Pool || b.Key == Passthrough):
		return "", "list the models to use from this backend under `models`; names can end with *"
	}

	if field, fault := b.checkAdditions(parsed.RawQuery); fault != "" {
		return field, fault
	}
	return b.checkPayment()
}

// checkPayment is [Backend.check] for what a peer is paid.
func (b *Backend) checkPayment() (field, fault string) {
	if b.PayTo == "" && b.CreditsPerMillion == nil && b.CreditsPerDay == 0 {
		return "", ""
	}

	if b.Peer == "" || b.PayTo == "" {
		return "", "payment requires peer and pay_to: copy the lines printed by `bizra models share`"
	}
	if err := CheckCredits(b.CreditsPerMillion); err != nil {
		return "credits_per_million", "credits_per_million " + err.Error()
	}
	if inRange := b.CreditsPerDay >= 1 && b.CreditsPerDay <= creditsMax; !inRange {
		return "credits_per_day", fmt.Sprintf("credits_per_day must be between 1 and %d", creditsMax)
	}
	return "", ""
}

// CheckCredits checks a [Backend.CreditsPerMillion]. The error continues a sentence that begins with its name.
func CheckCredits(prices []float64) error {
	valid := func(price float64) bool { return price >= 0 && price <= creditsMax }
	if len(prices) != 2 || !valid(prices[0]) || !valid(prices[1]) {
		return fmt.Errorf("must be two prices (input and output) between 0 and %d", creditsMax)
	}
	return nil
}

func (m Model) check(name string) (fault string) {
	digest, hasPrefix := strings.CutPrefix(m.Weights, "sha256:")
	isDigest := hasPrefix && len(digest) == 64 && strings.Trim(digest, "0123456789abcdef") == ""
	switch {
	case !isValidName(name) || strings.Contains(strings.TrimSuffix(name, "*"), "*"):
		return fmt.Sprintf("the name must be a single word of at most %d bytes, with * allowed only at the end",
			nameBytesMax)
	case min(m.Context, m.MaxOutput) < 0 || max(m.Context, m.MaxOutput) > tokensMax:
		return fmt.Sprintf("context and max_output must be between 1 and %d tokens", tokensMax)
	case m.Weights != "" && !isRooted(m.Weights) && !isDigest:
		return "weights must be the path to a GGUF file (/PATH or ~/PATH), or sha256: followed by 64 hex digits"
	}

	return m.checkPrice()
}

func isLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }

// isRooted reports whether a path means the same in every working directory.
func isRooted(path string) bool { return filepath.IsAbs(path) || strings.HasPrefix(path, "~/") }

// supportsAPI reports whether the backend has one of the [APIs].
func (b *Backend) supportsAPI(api string) bool {
	return len(b.APIs) == 0 || slices.Contains(b.APIs, api)
}

// declaredModel returns what the file says about a model: the entry with its name, or else the longest pattern that
// matches.
func (b *Backend) declaredModel(model string) (m Model, ok bool) {
	m, ok = b.Models[model]
	if ok {
		return m, !strings.HasSuffix(model, "*")
	}

	longest := -1
	for pattern, entry := range b.Models {
		if start, is := strings.CutSuffix(pattern, "*"); is && len(start) > longest && strings.HasPrefix(model, start) {
			m = entry
			longest = len(start)
		}
	}

	return m, longest >= 0
}
