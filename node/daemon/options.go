// Package daemon runs a node as `bizra node` does: from options on a command line, in the environment and in a file.
//
// [Options] reads and checks them, and turns them into a [node.Config]. [Start] also joins a region if the node has no
// data directory yet. [Daemon.Reload] applies the options that can change while the node runs, and never keeps access
// that the operator has taken back. The package handles no signals and prints nothing. A program that builds its own
// configuration needs only package node.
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

	file, home             string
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

	activity                  bool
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
		"configuration file; the command line and the environment override it (\"bizra node --print-config\")")
	flags.StringVar(&opts.init, "init", "",
		"be the first server of `FEDERATION/REGION`, or with --join of a further REGION; with data, it just resumes")
	flags.StringVar(&opts.home, "data-dir", "", "the node's home (default: a folder in ~/.bizra/nodes)")
	flags.StringArrayVar(&opts.listen, "listen", nil,
		"multiaddr to listen on, such as /ip4/10.0.0.7/tcp/4420; may be repeated (default: "+
			"port 4420 on all addresses, TCP and QUIC)")
	flags.StringArrayVar(&opts.announce, "announce", nil,
		"multiaddr to announce to others instead, for a node behind NAT; may be repeated")
	flags.StringVar(&opts.http, "http", HTTPDefault,
		"address of the HTTP interface, or unix:///path of a socket; \"\" for none; logins do not need it")
	flags.StringVar(&opts.tlsCert, "tls-cert", "",
		"TLS certificate of the HTTP interface, with its intermediate certificates; a new file is used at once")
	flags.StringVar(&opts.tlsKey, "tls-key", "", "key of that certificate")
	flags.BoolVar(&opts.insecureHTTP, "insecure-http", false,
		"serve other machines without TLS; only behind a proxy or in a private network")
	flags.StringArrayVar(&opts.join, "join", nil,
		"line from \"bizra invite\" or a file with it (default: $BIZRA_INVITATION); "+
			"or multiaddrs with /p2p/ID of voters, separated by commas")
	flags.Int64Var(&opts.minFree, "min-free", 512,
		"minimum of free disk space in MiB; with less, the node accepts no proofs while it is the leader; 0: no limit")
	flags.StringVar(&opts.keep, "keep", "",
		"delete entries after so many `DAYS` with proofs, such as 90d, or keep all "+
			"(default: all on a voter, the constitution's history_days on a member)")
	flags.StringVar(&opts.archive, "archive", "",
		"`FOLDER` of \"bizra ledger backup\": the node deletes only what is there, and reads it from there; "+
			"none: delete for good")
	flags.StringVar(&opts.pin, "pin", "",
		"digest that the federation document must have (\"bizra federation show\" prints it)")
	flags.BoolVar(&opts.openHTTP, "open-http", false,
		"for trials: everybody on this machine may read everything over HTTP, and operators need no login")
	flags.StringVar(&opts.oidcIssuer, "oidc-issuer", "", "URL of the OpenID Connect provider where people sign in")
	flags.StringVar(&opts.oidcClient, "oidc-client", "", "client ID of this region at that provider")
	flags.StringVar(&opts.oidcSecret, "oidc-secret", "", "file with the client secret")
	flags.StringVar(&opts.oidcCookieSecret, "oidc-cookie-secret", "",
		"file with a random secret that only the nodes have, so that they accept each other's logins")
	flags.BoolVar(&opts.oidcTrustEmail, "oidc-trust-email", false,
		"let an e-mail address count if the provider does not say whether it is verified")
	flags.StringArrayVar(&opts.oidcRole, "oidc-role", nil,
		"role of people whose login has a claim, as `ROLE=CLAIM=VALUE`, such as reader=groups=developers; "+
			"may be repeated")
	flags.StringVar(&opts.oidcCallback, "oidc-callback", "",
		"URL of /login/callback as browsers see it, if the node is behind a proxy")
	flags.IntVar(&opts.requestRate, "request-rate", api.RequestsPerSecondDefault,
		"limit of requests per second for each address and each token; 0: no limit")
	flags.BoolVar(&opts.activity, "activity", true, "keep an index of what agents did, for \"bizra log\" and the page")
	flags.StringVar(&opts.embeddings, "embeddings", "",
		"URL that makes vectors for recall, such as http://127.0.0.1:8080/v1/embeddings; "+
			"it receives every memory and query")
	flags.StringVar(&opts.embeddingsModel, "embeddings-model", "",
		"name of the model there; after a change, all vectors are made again")
	flags.StringVar(&opts.embeddingsKey, "embeddings-key", "", "file with the key for that URL")
	flags.StringVar(&opts.otlpLogs, "otlp-logs", "",
		"send what agents did to this OpenTelemetry receiver, such as https://collector:4318; "+
			"set it on one node of the region (default: $OTEL_EXPORTER_OTLP_LOGS_ENDPOINT)")
	flags.StringVar(&opts.otlpTraces, "otlp-traces", "",
		"send the steps of traced proofs to this OpenTelemetry receiver; set it on all nodes (default: "+
			"$OTEL_EXPORTER_OTLP_TRACES_ENDPOINT)")
	flags.StringArrayVar(&opts.webhooks, "approval-webhook", nil,
		"post a message when a call waits for a team or is decided, as `TEAM=URL` or TEAM=/FILE with the URL; * is for all calls; "+
			"may be repeated; set it on all voters")
	flags.StringVar(&opts.webhookSecret, "approval-webhook-secret", "",
		"file with the secret that signs these messages (\"openssl rand -base64 32\")")
	flags.StringArrayVar(&opts.witness, "witness", nil,
		"external witness that also signs the region's checkpoints, as `KEY=URL`; may be repeated")
	flags.StringArrayVar(&opts.parent, "parent", nil,
		"URL of a node in the parent's region that has registered this federation, or of several, "+
			"separated by commas; set it on all voters")
	flags.StringVar(&opts.parentName, "parent-name", "",
		"name under which the parent has registered this federation (default: the federation's name)")
	flags.DurationVar(&opts.anchorInterval, "anchor-interval", anchor.IntervalDefault,
		"time between anchors in the parent while the ledger grows")
	flags.StringVar(&opts.log, "log-level", "info", "level of the log on standard error: debug, info, warn or error")

	// These are for tests and unusual disks.
	flags.Uint64Var(&opts.snapshotEntries, "snapshot-entries", 0, "Raft log entries between snapshots (default: 8192)")
	flags.Uint64Var(&opts.trailingEntries, "trailing-entries", 0,
		"Raft log entries to keep behind a snapshot (default: 16384)")
	flags.DurationVar(&opts.sealInterval, "seal-interval", 0, "time between seals while the ledger grows (default: 1s)")
	flags.StringVar(&opts.cpuProfile, "cpu-profile", "", "write a CPU profile to this file when the node stops")

	for _, name := range []string{"snapshot-entries", "trailing-entries", "seal-interval", "cpu-profile"} {
		_ = flags.MarkHidden(name) // the flag was just added
	}
	return opts
}

// Flags returns the options as flags, to parse a command line or to set single ones.
func (o *Options) Flags() *pflag.FlagSet { return o.flags }

// text returns the value of any option as text.
func (o *Options) text(name string) string { return o.flags.Lookup(name).Value.String() }

// read reads a file that an option names, or standard input for "-".
func read(path string, bytesMax int64, what, hint string) ([]byte, error) {
	if path == "-" {
		return userfile.ReadAll(os.Stdin, path, bytesMax, what)
	}
	return userfile.Read(path, bytesMax, what, hint)
}
