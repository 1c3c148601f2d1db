// Package anchor submits a region's certificates to a parent federation, and maintains the chain from the root of the
// tree to the region.
//
// The leader's [Relay] is an ordinary client of the parent's HTTP API, and signs with the region's cosign key. It sends
// only what the region has committed, and nothing in the region waits for it. It writes nothing to disk: after a
// failure or an election, it queries the parent for the last anchor, and one anchor covers the gap. The other nodes get
// the chain from the leader.
//
// A node checks that a chain leads to its own ledger. It does not have the root's federation document, so only the
// verifier of a bundle checks the root's signatures.
package anchor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// Defaults and limits of a [Parent].
const (
	IntervalDefault = 10 * time.Second
	IntervalMin     = time.Second
	IntervalMax     = 5 * time.Minute
	URLsMax         = 16
)

const (
	requestTimeout = 10 * time.Second
	pauseMax       = time.Minute // between attempts after failures
)

// Parent says where a region anchors its certificates.
type Parent struct {
	URLs      []string          // nodes of one region of the parent; without any, the federation is a root
	Name      string            // under which the parent has registered this federation; default: the federation's name
	Interval  time.Duration     // between anchors; default: [IntervalDefault]
	Transport http.RoundTripper // nil: the network
}

// Validate returns an error if [Start] would refuse p.
func (p Parent) Validate() error {
	_, err := p.newClients()
	return err
}

// newClients returns a client for each URL. One client for all would stay with a node that responds incorrectly.
func (p Parent) newClients() (all []*client.Client, err error) {
	switch {
	case len(p.URLs) > URLsMax:
		return nil, fmt.Errorf("too many parent URLs: got %d, limit is %d", len(p.URLs), URLsMax)
	case p.Name != "" && len(p.URLs) == 0:
		return nil, errors.New("a parent name requires a parent URL")
	case p.Name != "" && !federation.IsName(p.Name):
		return nil, fmt.Errorf("invalid parent name %.80q: must match [a-z0-9.-]{1,63}", p.Name)
	case p.Interval != 0 && (p.Interval < IntervalMin || p.Interval > IntervalMax):
		return nil, fmt.Errorf("the anchor interval must be between %v and %v", IntervalMin, IntervalMax)
	}

	cfg := client.Config{RetriesMax: -1, AttemptTimeout: requestTimeout, UserAgent: "bizra-anchor"}
	if p.Transport != nil {
		cfg.HTTPClient = &http.Client{Transport: p.Transport}
	}

	all = make([]*client.Client, len(p.URLs))
	for i := 0; i < len(all) && err == nil; i++ {
		cfg.URLs = p.URLs[i : i+1]
		all[i], err = client.New(cfg)
	}
	return all, err
}

// Config configures a [Relay]. Only Exchange and Metrics may be nil.
type Config struct {
	Parent     Parent
	Federation string
	Region     string
	State      fsm.ViewOpener
	// CosignKey returns the region's key in a version of the federation document.
	CosignKey func(*federation.Document) (pci.Signer, error)
	Leading   func() bool
	// Upstream returns the node to ask for the chain, or "", and whether this node votes. A voter asks the leader, and
	// a read replica a voter.
	Upstream func() (from peer.ID, voter bool)
	// Exchange is other business with the parent. The leader calls it once per interval.
	Exchange func(context.Context, *Conn) error

	Host    host.Host
	Access  *p2p.Access
	Metrics prometheus.Registerer
	Log     *slog.Logger
}

// Relay connects a region with its parent. Its methods are safe for concurrent use.
type Relay struct {
	cfg     Config
	clients []*client.Client
	mark    int64 // stands for this region in a lineage
	server  *p2p.Server
	failed  prometheus.Counter
	task    periodic.Task
	cancel  context.CancelFunc
	status  atomic.Pointer[Status] // nil until a node without URLs has learned it

	writing chan struct{} // held while the anchor status is fetched or changed
	fetched time.Time     // under writing

	// The task owns the rest.
	conn     *Conn // nil if the relay must ask the parent where it stands
	at       int   // index of the client in use
	pending  []wire.Anchor
	due      struct{ anchor, poll, exchange, fetch time.Time }
	failures int    // in a row
	logged   string // the kind of failure that the log has
}

// Start starts a relay. Without a parent, it only responds to the other nodes of the region.
func Start(cfg Config) (*Relay, error) {
	clients, err := cfg.Parent.newClients()
	if err != nil {
		return nil, err
	}

	cfg.Parent.Name = cmp.Or(cfg.Parent.Name, cfg.Federation)
	cfg.Parent.Interval = cmp.Or(cfg.Parent.Interval, IntervalDefault)
	ctx, cancel := context.WithCancel(context.Background())
	r := &Relay{cfg: cfg, clients: clients, cancel: cancel, writing: make(chan struct{}, 1)}
	r.mark = rand.Int64N(markMax) //nolint:gosec // ChaCha8 with a seed from the system
	r.registerMetrics()
	if len(clients) > 0 {
		r.at = rand.IntN(len(clients)) //nolint:gosec // spreads the children over the parent's nodes
		r.status.Store(&Status{Parent: &wire.ParentStatus{URLs: cfg.Parent.URLs, Name: cfg.Parent.Name}})
		r.task.Start(periodic.Jitter(cfg.Parent.Interval/10), func() time.Duration { return r.step(ctx) })
	}

	r.server = r.serve()
	return r, nil
}

func (r *Relay) registerMetrics() {
	s := instrument.New(r.cfg.Metrics, "bizra", nil)
	status := func() *wire.ParentStatus { return cmp.Or(r.ParentStatus(), &wire.ParentStatus{}) }
	s.Flag("tree_has_parent", "1 if this node was started with --parent.", func() bool { return len(r.clients) > 0 })
	s.GaugeFunc("tree_anchored_entries", "Number of entries covered by the last anchor in the parent.", func() float64 {
		return float64(cmp.Or(status().Anchor, &wire.Anchor{}).Size)
	})
	s.GaugeFunc("tree_root_entries", "Number of entries that have reached the root of the tree.", func() float64 {
		return float64(status().RootSize)
	})
	r.failed = s.Counter("tree_failures_total",
		"Total failed or rejected attempts to reach the parent, reported by the leader.")
}

// Close stops the relay and waits for it.
func (r *Relay) Close() error {
	r.cancel()
	r.task.Stop()
	for _, c := range r.clients {
		c.Close()
	}
	return r.server.Close()
}

// step does what is due, and returns the time until the next step.
func (r *Relay) step(ctx context.Context) time.Duration {
	interval := r.cfg.Parent.Interval
	if !r.cfg.Leading() {
		r.conn = nil
		r.failures = 0
		if isDue(&r.due.fetch, interval) { // so that the next leader has the chain even if the parent is down
			_, _ = r.Status(ctx) // fails only without URLs
		}
		return interval / 10
	}

	err := r.tryAll(ctx)
	if err == nil || ctx.Err() != nil || errors.Is(err, fsm.ErrNoState) {
		if err == nil && r.logged != "" {
			r.cfg.Log.Info("the parent is accepting anchors again")
		}
		r.failures = 0
		r.logged = ""
		return interval / 10
	}

	r.failed.Inc()
	r.failures++
	if r.failures > 1 { // one failure is normal after an election or a new document, here or in the parent
		r.reportError(err)
	}
	return periodic.Vary(periodic.Backoff(interval/5, pauseMax, r.failures))
}

// tryAll tries the parent's nodes in turn, until one works or refuses.
func (r *Relay) tryAll(ctx context.Context) (err error) {
	for range r.clients {
		err = r.lead(ctx)
		if err == nil {
			r.updateStatus(func(s *Status) { s.Parent.Error = "" })
			return nil
		}
		r.conn = nil
		r.at = (r.at + 1) % len(r.clients)
		if errors.Is(err, errRefused) {
			break
		}
	}
	return err
}

// reportError shows an error in the status, and logs it unless the log has one of its kind.
func (r *Relay) reportError(err error) {
	// The parent has written a part of the error, and nodes refuse invalid UTF-8.
	text := strings.ToValidUTF8(fmt.Sprintf("%.600s", err), "?")
	kind := text
	if !errors.Is(err, errRefused) {
		kind = "failed"
		text += "; the region retries automatically: check --parent and the parent's nodes"
	}

	r.updateStatus(func(s *Status) { s.Parent.Error = text })
	if kind != r.logged {
		r.logged = kind
		r.cfg.Log.Warn("failed to anchor the region's certificates in the parent", "cause", text)
	}
}

// isDue reports whether a time has come, and then moves it ahead by about the interval.
func isDue(at *time.Time, interval time.Duration) bool {
	if time.Now().Before(*at) {
		return false
	}
	*at = time.Now().Add(periodic.Vary(interval))
	return true
}
