// Package daemon runs a node as `bizra node` does, configured from flags, environment variables and a file.
//
// [Options] parses and validates the settings and converts them to a [node.Config]. [Start] also joins a region if the
// node has no data directory yet. [Daemon.Reload] applies settings that can change at run time, and never retains
// access the operator has revoked. The package does not handle signals or print output. Programs that build their own
// configuration need only package node.
package daemon

import (
	"os"
	"time"

	"github.com/spf13/pflag"

	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/storage/userfile"
)

// HTTPDefault is the default address of the HTTP API.
const HTTPDefault = "127.0.0.1:8420"

const (
	minFreeMax     = 1 << 30 // MiB
	secretBytesMax = 4 << 10
	requestRateMax = 1 << 20
)

// Options are the options of a node. Set them through [Options.Flags].
type Options struct {
	// Note receives remarks for the operator. It must not be nil.
	Note    func(format string, args ...any)
	flags   *pflag.FlagSet
	partial bool // only one setting is being checked, and others may be missing

	file, dataDir          string
	init                   string
	listen, announce, join []string
	pin                    string

	http, tlsCert, tlsKey string
	insecureHTTP          bool
	requestRate           int
	openHTTP              bool

	oidcIssuer, oidcClient, oidcCallback string
	oidcSecret, oidcCookieSecret         string // files
	oidcTrustEmail                       bool
	oidcRole                             []string

	callIndex                 bool
	log, otlpLogs, otlpTraces string
	witness                   []string

	webhooks      []string
	webhookSecret string // file

	parent         []string
	parentName     string
	anchorInterval time.Duration

	embeddings, embeddingsModel, embeddingsKey string

	keep, archive                    string
	minFree                          int64
	snapshotEntries, trailingEntries uint64
	sealInterval                     time.Duration
	cpuProfile                       string
}

// NewOptions returns the default options.
func NewOptions() *Options {
	flags := pflag.NewFlagSet("node", pflag.ContinueOnError)
	opts := &Options{Note: func(string, ...any) {}, flags: flags}
	flags.SortFlags = false
	flags.StringVar(&opts.file, "config", "",
		"path to the configuration file; flags and environment variables override it (see --print-config)")
	flags.StringVar(&opts.init, "init", "",
		"create `FEDERATION/REGION` as its first voter, or add REGION to a federation with --join; resumes "+
			"if data exists")
	flags.StringVar(&opts.dataDir, "data-dir", "",
		"path to the data directory (default: a directory in ~/.bizra/nodes)")
	flags.StringArrayVar(&opts.listen, "listen", nil,
		"multiaddr to listen on, such as /ip4/10.0.0.7/tcp/4420; can be repeated (default: "+
			"port 4420 on all addresses, TCP and QUIC)")
	flags.StringArrayVar(&opts.announce, "announce", nil,
		"multiaddr to advertise instead of the listen address, for a node behind NAT; can be repeated")
	flags.StringVar(&opts.http, "http", HTTPDefault,
		"HTTP listen address or unix:///path to a socket; \"\" disables HTTP, which logins do not require")
	flags.StringVar(&opts.tlsCert, "tls-cert", "",
		"path to the TLS certificate chain for HTTP; reloaded automatically when the file changes")
	flags.StringVar(&opts.tlsKey, "tls-key", "", "path to the TLS private key")
	flags.BoolVar(&opts.insecureHTTP, "insecure-http", false,
		"serve remote clients without TLS; use only behind a proxy or on a private network")
	flags.StringArrayVar(&opts.join, "join", nil,
		"invitation code from \"bizra invite\" or a file that contains it (default: $BIZRA_INVITATION), "+
			"or comma-separated voter multiaddrs ending in /p2p/ID")
	flags.Int64Var(&opts.minFree, "min-free", 512,
		"minimum free disk space in MiB, below which a leader accepts only operators' proofs; 0 "+
			"disables the check")
	flags.StringVar(&opts.keep, "keep", "",
		"prune entries after this many `DAYS` with activity, such as 90d, or \"all\" to keep everything "+
			"(default: all on a voter, the constitution's history_days on a read replica)")
	flags.StringVar(&opts.archive, "archive", "",
		"`DIR` written by \"bizra ledger backup\"; the node prunes only archived entries and reads them from there; "+
			"\"none\" deletes entries permanently")
	flags.StringVar(&opts.pin, "pin", "",
		"expected digest of the federation document, as printed by \"bizra federation show\"")
	flags.BoolVar(&opts.openHTTP, "open-http", false,
		"let anyone on this machine read everything over HTTP, and operators skip login (for evaluation only)")
	flags.StringVar(&opts.oidcIssuer, "oidc-issuer", "", "URL of the OpenID Connect provider that users sign in with")
	flags.StringVar(&opts.oidcClient, "oidc-client", "", "OpenID Connect client ID for this region")
	flags.StringVar(&opts.oidcSecret, "oidc-secret", "",
		"path to a file that contains the OpenID Connect client secret")
	flags.StringVar(&opts.oidcCookieSecret, "oidc-cookie-secret", "",
		"path to a file with a random secret, shared only by the nodes so that they accept each other's logins")
	flags.BoolVar(&opts.oidcTrustEmail, "oidc-trust-email", false,
		"accept email addresses when the provider does not report whether they are verified")
	flags.StringArrayVar(&opts.oidcRole, "oidc-role", nil,
		"map a login claim to a role, as `ROLE=CLAIM=VALUE`, such as reader=groups=developers; "+
			"can be repeated")
	flags.StringVar(&opts.oidcCallback, "oidc-callback", "",
		"external URL of /login/callback, if the node is behind a proxy")
	flags.IntVar(&opts.requestRate, "request-rate", api.RequestsPerSecondDefault,
		"rate limit in requests per second for each address and each token; 0 disables the limit")
	flags.BoolVar(&opts.callIndex, "call-index", true,
		"maintain the call index used by \"bizra log\" and the web UI")
	flags.StringVar(&opts.embeddings, "embeddings", "",
		"URL of the embeddings endpoint for memory recall, such as http://127.0.0.1:8080/v1/embeddings; "+
			"it receives every memory and query")
	flags.StringVar(&opts.embeddingsModel, "embeddings-model", "",
		"name of the embedding model; changing it regenerates all embeddings")
	flags.StringVar(&opts.embeddingsKey, "embeddings-key", "",
		"path to a file that contains the API key for the embeddings endpoint")
	flags.StringVar(&opts.otlpLogs, "otlp-logs", "",
		"export the audit log to this OpenTelemetry receiver, such as https://collector:4318; "+
			"set on one node per region (default: $OTEL_EXPORTER_OTLP_LOGS_ENDPOINT or $OTEL_EXPORTER_OTLP_ENDPOINT)")
	flags.StringVar(&opts.otlpTraces, "otlp-traces", "",
		"export spans of traced proofs to this OpenTelemetry receiver; set on all nodes (default: "+
			"$OTEL_EXPORTER_OTLP_TRACES_ENDPOINT or $OTEL_EXPORTER_OTLP_ENDPOINT)")
	flags.StringArrayVar(&opts.webhooks, "approval-webhook", nil,
		"webhook to notify when a team's approval is pending or decided, as `TEAM=URL` or TEAM=/FILE "+
			"containing the URL; * matches all calls; can be repeated; set on all voters")
	flags.StringVar(&opts.webhookSecret, "approval-webhook-secret", "",
		"path to the webhook signing secret (generate one with \"openssl rand -base64 32\")")
	flags.StringArrayVar(&opts.witness, "witness", nil,
		"external witness that cosigns the region's checkpoints, as `KEY=URL`; can be repeated")
	flags.StringArrayVar(&opts.parent, "parent", nil,
		"comma-separated URLs of nodes in the parent region where this federation is registered; "+
			"set on all voters")
	flags.StringVar(&opts.parentName, "parent-name", "",
		"name this federation is registered under in the parent (default: the federation's name)")
	flags.DurationVar(&opts.anchorInterval, "anchor-interval", anchor.IntervalDefault,
		"interval between anchors in the parent while the ledger is growing")
	flags.StringVar(&opts.log, "log-level", "info", "log level for standard error: debug, info, warn or error")

	// These are for tests and unusual disks.
	flags.Uint64Var(&opts.snapshotEntries, "snapshot-entries", 0,
		"number of Raft log entries between snapshots (default: 8192)")
	flags.Uint64Var(&opts.trailingEntries, "trailing-entries", 0,
		"number of Raft log entries to retain after a snapshot (default: 16384)")
	flags.DurationVar(&opts.sealInterval, "seal-interval", 0,
		"interval between checkpoints while the ledger is growing (default: 1s)")
	flags.StringVar(&opts.cpuProfile, "cpu-profile", "", "write a CPU profile to this file when the node stops")

	for _, name := range []string{"snapshot-entries", "trailing-entries", "seal-interval", "cpu-profile"} {
		_ = flags.MarkHidden(name) // the flag was just added
	}
	return opts
}

// Flags returns the options as flags, to parse a command line or to set single ones.
func (o *Options) Flags() *pflag.FlagSet { return o.flags }

// optionValue returns the value of any option as text.
func (o *Options) optionValue(name string) string { return o.flags.Lookup(name).Value.String() }

// readOptionFile reads a file that an option names, or standard input for "-".
func readOptionFile(path string, bytesMax int64, what, hint string) ([]byte, error) {
	if path == "-" {
		return userfile.ReadAll(os.Stdin, path, bytesMax, what)
	}
	return userfile.Read(path, bytesMax, what, hint)
}
