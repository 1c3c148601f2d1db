package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/witness"
	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/storage/memoryindex"
	"github.com/bizra/bizra/storage/otlp"
)

// Config checks the options, reads the files that they name, and returns the node's configuration without Log and
// Version.
func (o *Options) Config() (cfg node.Config, err error) {
	if err := o.checkLimits(); err != nil {
		return cfg, err
	}

	if err := cmp.Or(o.setJoin(&cfg), o.checkInit(), o.setRetention(&cfg)); err != nil {
		return cfg, err
	}

	// An unset variable in a script must not start the node in the default directory.
	if o.dataDir == "" && o.flags.Changed("data-dir") {
		return cfg, usage.Errorf("--data-dir is empty: specify a directory, or omit the flag")
	}

	cfg.DataDir = o.dataDir
	cfg.Listen = toMultiaddrs(o.listen)
	cfg.Announce = toMultiaddrs(o.announce)
	cfg.HTTP = o.http
	cfg.Socket = true
	cfg.Raft = region.Config{
		SnapshotEntries: o.snapshotEntries,
		TrailingEntries: o.trailingEntries,
		SealInterval:    o.sealInterval,
	}

	if o.callIndex {
		cfg.CallIndexPath = filepath.Join(cfg.DataDir, datadir.FileCallIndex)
	}
	if err := checkAddresses(&cfg); err != nil {
		return cfg, err
	}

	// The option is in MiB, and 0 means no limit. The region takes bytes, and a negative number for no limit.
	cfg.Raft.DiskFreeMin = cmp.Or(o.minFree<<20, -1)

	if o.pin != "" {
		if cfg.Pin, err = ParsePin(o.pin); err != nil {
			return cfg, err
		}
	}

	if cfg.TLS, err = o.tlsConfig(); err != nil {
		return cfg, err
	}
	if err := o.setAccess(&cfg.API); err != nil {
		return cfg, err
	}
	if cfg.Embeddings, err = o.embeddingEndpoint(); err != nil {
		return cfg, err
	}
	if cfg.Logs, err = o.logReceiver(cfg.CallIndexPath); err != nil {
		return cfg, err
	}

	cfg.Traces = otlp.ReceiverOf(otlp.Traces, o.otlpTraces, os.Getenv)
	if cfg.Traces.URL != "" {
		if err := cfg.Traces.Validate(); err != nil {
			return cfg, usage.Errorf("--otlp-traces: %w", err)
		}
	}

	if cfg.Webhooks, err = o.webhookReceivers(); err != nil {
		return cfg, err
	}
	if cfg.Witnesses, err = o.parseWitnesses(); err != nil {
		return cfg, err
	}

	cfg.Parent = anchor.Parent{URLs: o.parent, Name: o.parentName, Interval: o.anchorInterval}
	if err := cfg.Parent.Validate(); err != nil {
		return cfg, usage.Errorf("--parent, --parent-name, --anchor-interval: %w", err)
	}
	return cfg, nil
}

// setRetention reads --keep and --archive. Only the node knows whether it votes, and so needs an archive.
func (o *Options) setRetention(cfg *node.Config) (err error) {
	if cfg.Keep, err = retention.ParseKeep(o.keep); err != nil {
		return usage.Errorf("invalid --keep %q: %w", o.keep, err)
	}
	cfg.Archive, err = retention.ArchivePath(o.archive)
	return err
}

// mayVote reports false if the data directory, or else the way of joining, shows that the node is a read replica.
func mayVote(cfg *node.Config) bool {
	if h, err := datadir.Open(cfg.DataDir); err == nil {
		return h.Votes()
	}
	if cfg.Invitation != nil {
		return cfg.Invitation.Role != grant.ReadReplica
	}
	return len(cfg.Join) == 0
}

// parseWitnesses parses the values of --witness.
func (o *Options) parseWitnesses() (list []witness.Config, err error) {
	for _, text := range o.witness {
		at := strings.LastIndex(text, "=http") // a key may end in '=' too
		if at < 0 {
			return list, usage.Errorf(
				"invalid --witness %q: must be KEY=URL, such as "+
					"witness.example/w+0123abcd+BASE64=https://witness.example",
				text)
		}
		list = append(list, witness.Config{Key: text[:at], URL: text[at+1:]})
	}

	return list, nil
}

// embeddingEndpoint returns nil if no option names one.
func (o *Options) embeddingEndpoint() (e *memoryindex.Endpoint, err error) {
	if o.embeddings+o.embeddingsModel+o.embeddingsKey == "" {
		return e, nil
	}
	u, err := url.Parse(o.embeddings)
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	plainURL := isHTTP && u.Host != "" && u.User == nil && u.RawQuery == ""
	if !plainURL || o.embeddingsModel == "" {
		return nil, usage.Errorf("--embeddings must be a URL such as http://127.0.0.1:8080/v1/embeddings, " +
			"with no password or query, and requires --embeddings-model")
	}
	key, err := o.readSecret("embeddings-key", "get one from the model provider")
	return &memoryindex.Endpoint{URL: o.embeddings, Model: o.embeddingsModel, Key: key}, err
}

func checkAddresses(cfg *node.Config) error {
	for i, text := range slices.Concat(cfg.Listen, cfg.Announce) {
		if _, err := p2p.ParseListen(text); err != nil && i < len(cfg.Listen) {
			return usage.Errorf("--listen: %w", err)
		} else if err != nil {
			return usage.Errorf("--announce: %w", err)
		}
	}

	for _, text := range cfg.Join {
		if _, err := p2p.ParseAddress(text); err != nil {
			return usage.Errorf("--join: %w", err)
		}
	}

	_, port, err := net.SplitHostPort(cfg.HTTP)
	if err == nil && port != "" {
		_, err = net.LookupPort("tcp", port)
	}
	if cfg.HTTP != "" && !strings.HasPrefix(cfg.HTTP, "unix:///") && (err != nil || port == "") {
		return usage.Errorf("invalid --http %q: must be HOST:PORT, such as %s, or unix:///PATH", cfg.HTTP, HTTPDefault)
	}
	return nil
}

func (o *Options) checkLimits() error {
	switch {
	case o.minFree < 0 || o.minFree > minFreeMax:
		return usage.Errorf("invalid --min-free %d: must be between 0 and %d MiB", o.minFree, minFreeMax)
	case o.requestRate < 0 || o.requestRate > requestRateMax:
		return usage.Errorf("invalid --request-rate %d: must be between 0 and %d", o.requestRate, requestRateMax)
	case new(slog.Level).UnmarshalText([]byte(o.log)) != nil:
		return usage.Errorf("invalid --log-level %q: must be debug, info, warn or error", o.log)
	}
	return nil
}

func (o *Options) logLevel() (level slog.Level) {
	_ = level.UnmarshalText([]byte(o.log)) // see checkLimits
	return level
}

// ParsePin reads the digest of a federation document in the option --pin.
func ParsePin(text string) (*[32]byte, error) {
	pin := new([32]byte)
	if !pci.DecodeHex(pin[:], text) {
		return nil, usage.Errorf(
			"invalid --pin %q: must be 64 lowercase hex digits, as printed by `bizra federation show`",
			text)
	}
	return pin, nil
}

// setAccess reads the options that control access over HTTP.
func (o *Options) setAccess(cfg *api.Config) (err error) {
	cfg.RequestsPerSecond = cmp.Or(o.requestRate, -1)
	cfg.Open = o.openHTTP
	if cfg.Open && !netutil.IsLocal(o.http) && !o.insecureHTTP {
		return usage.Errorf("--open-http would expose the ledger to anyone who can reach %s: "+
			"use a loopback address, or remove the flag and use `bizra access token`", o.http)
	}

	provider, err := o.loadProvider()
	if err != nil || provider == nil {
		return err
	}
	if cfg.Open {
		return usage.Errorf("--open-http lets anyone read entries, so it cannot be used with --oidc-issuer")
	}
	if cfg.SSO, err = auth.NewSSO(provider); err != nil {
		return usage.Errorf("--oidc-issuer, --oidc-client, --oidc-role: %w", err)
	}
	return nil
}

func (o *Options) loadProvider() (*auth.Provider, error) {
	p := &auth.Provider{
		Issuer:     o.oidcIssuer,
		Client:     o.oidcClient,
		Callback:   o.oidcCallback,
		TrustEmail: o.oidcTrustEmail,
	}
	if p.Issuer == "" {
		if p.Client+p.Callback+o.oidcSecret+o.oidcCookieSecret+strings.Join(o.oidcRole, "") != "" || p.TrustEmail {
			return nil, usage.Errorf("--oidc-issuer is required when other --oidc flags are set")
		}
		return nil, nil //nolint:nilnil // none is wanted
	}

	for _, text := range o.oidcRole {
		r, err := auth.ParseRule(text)
		if err != nil {
			return nil, usage.Errorf("--oidc-role: %w", err)
		}
		p.Rules = append(p.Rules, r)
	}

	var err1, err2 error
	p.Secret, err1 = o.readSecret("oidc-secret", "the provider displays it when you register the client")
	p.CookieSecret, err2 = o.readSecret("oidc-cookie-secret", "generate one with `openssl rand -hex 32`")
	return p, errors.Join(err1, err2)
}

// readSecret returns the secret in the file that an option names, or "" without the option.
func (o *Options) readSecret(option, hint string) (string, error) {
	path := o.optionValue(option)
	if path == "" {
		return "", nil
	}
	secret, err := readOptionFile(path, secretBytesMax, "secret", hint)
	if err != nil {
		return "", fmt.Errorf("--%s: %w", option, err)
	}
	return strings.TrimSpace(string(secret)), nil
}

// logReceiver returns the receiver of the calls in a node's index.
func (o *Options) logReceiver(index string) (otlp.Receiver, error) {
	to := otlp.ReceiverOf(otlp.Logs, o.otlpLogs, os.Getenv)
	isOnlyCommon := o.otlpLogs == "" && os.Getenv("OTEL_EXPORTER_OTLP_LOGS_ENDPOINT") == ""
	if to.URL == "" || (index == "" && isOnlyCommon) {
		return otlp.Receiver{}, nil
	}
	if err := to.Validate(); err != nil {
		return to, usage.Errorf("--otlp-logs: %v", err)
	}
	if index == "" {
		return to, usage.Errorf(
			"--otlp-logs exports calls from the call index, so it cannot be used with --call-index=false")
	}
	return to, nil
}

// toMultiaddrs returns the values of an option that takes multiaddrs or HOST:PORT.
func toMultiaddrs(given []string) []string {
	addresses := slices.Clone(given)
	for i, text := range addresses {
		addresses[i] = p2p.FromHostPort(text)
	}
	return addresses
}
