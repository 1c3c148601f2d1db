package api

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/internal/trace"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/storage/memoryindex"
)

// Fixed limits. Package wire has those that clients must know too.
const (
	HeaderBytesMax           = 16 << 10 // request line and headers
	pathIDBytesMax           = 256      // length of a digest, an envelope id or a session id in a path
	RequestsPerSecondDefault = 1000
	bulkReadsMax             = 4 // concurrent requests that read many entries or attachments
	// net/http allows this much more than Server.MaxHeaderBytes.
	headerSlackBytes = 4 << 10

	readHeaderTimeout = 5 * time.Second
	readTimeout       = 30 * time.Second // for a whole request
	requestTimeout    = 15 * time.Second // for the backend
	writeTimeout      = 60 * time.Second // from the end of the headers to the end of the response
	idleTimeout       = 75 * time.Second // between requests
)

// Config configures a [Server]. Zero fields have the default in parentheses.
type Config struct {
	// Registry gets the API's metrics. Required.
	Registry instrument.Registry
	// Metrics is what /metrics serves (Registry).
	Metrics prometheus.Gatherer
	// Log gets a debug message for each request, and the node's faults as errors (discarded).
	Log *slog.Logger

	// ConnectionsMax limits the open connections (1,024). A new connection beyond the limit evicts the one that has
	// been idle longest. If none is idle, it waits.
	ConnectionsMax int
	// RequestsMax limits the requests that the backend handles at the same time (256). Others get 429.
	// One address can use a quarter of this limit and of the next ones. Authenticated senders also have a reserve.
	RequestsMax int
	// BodiesBytesMax limits the memory for all request bodies, without the first 64 KiB of each (64 MiB).
	BodiesBytesMax int64
	// WaitsMax limits the requests that wait for finality (256).
	WaitsMax int
	// StreamsMax limits the event streams (64).
	StreamsMax int
	// EventTimeout is how long a client may take to receive pending events (10 s).
	EventTimeout time.Duration
	// BundlesBytesMax limits the memory for entry tiles and snapshot parts that are being sent (64 MiB).
	BundlesBytesMax int64

	// RequestsPerSecond limits the requests of each client address and of each token (1,000; negative: no limit).
	// There is no limit for addresses of this machine.
	RequestsPerSecond int

	// SSO lets people sign in at an OpenID provider. It may be nil. With it, open registration gives no role to
	// senders without a credential.
	SSO *auth.SSO
	// OriginLine is the origin line without a generation: <federation>/<region>. Key tokens must name it.
	OriginLine string
	// Open gives the role operator to all who reach the HTTP address, and to the read replicas that pass proofs on.
	// Other libp2p peers gain nothing. It is for trials, tests, and addresses that only the node's owner can reach.
	Open bool
	// RegionPort returns the HTTP port of another region on this host, or "". The pages link to it. It may be nil.
	RegionPort func(region string) string
	// Visitor lets anyone who reaches the web UI of an Open node approve or reject calls. Only `bizra dev --traffic`
	// sets it, and no option of a node does.
	Visitor ui.Approvals
	// Traces records the spans of traced proofs. If it is nil, no proof is traced.
	Traces *trace.Recorder
	// KeepDays returns the node's retention period, or 0. It may be nil.
	KeepDays func() int
	// FindAttachments implements [attachmentstore.Store.Find]. It may be nil.
	FindAttachments func(ctx context.Context, matches func(text []byte) bool) ([]int64, error)
	// CallIndex is the call index, or nil.
	CallIndex *callindex.Index
	// Memories reads the memory index. It may be nil.
	Memories *memoryindex.Follower

	// Votes reports whether the node has a vote. It must not ask other nodes. nil means that it has none.
	Votes func() bool
	// OperatorsOnly reports whether the region was recovered and not reopened yet, by the node's own state. nil means
	// that it never is.
	OperatorsOnly func() (bool, error)
}

func (c Config) withDefaults() Config {
	c.Metrics = cmp.Or[prometheus.Gatherer](c.Metrics, c.Registry)
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	c.ConnectionsMax = cmp.Or(c.ConnectionsMax, 1024)
	c.RequestsMax = cmp.Or(c.RequestsMax, 256)
	c.BodiesBytesMax = cmp.Or(c.BodiesBytesMax, 64<<20)
	c.BundlesBytesMax = cmp.Or(c.BundlesBytesMax, 64<<20)
	c.WaitsMax = cmp.Or(c.WaitsMax, 256)
	c.StreamsMax = cmp.Or(c.StreamsMax, 64)
	c.RequestsPerSecond = cmp.Or(c.RequestsPerSecond, RequestsPerSecondDefault)
	c.EventTimeout = cmp.Or(c.EventTimeout, 10*time.Second)
	return c
}

func (c Config) validate() error {
	if c.Registry == nil {
		return errors.New("api: Registry is required")
	}
	if c.Open && c.SSO != nil {
		return errors.New("api: Open and SSO are mutually exclusive")
	}
	return nil
}
