package status

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/computemarket"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// Metrics are the node's own metrics. The HTTP API and the follower have others.
type Metrics struct {
	decided     *prometheus.CounterVec // by reject code; on every voter
	commit      prometheus.Histogram
	Apply       prometheus.Histogram
	layers      []prometheus.Observer // by layer of the state machine
	batch       prometheus.Histogram
	RefusedRPC  prometheus.Counter
	overloaded  prometheus.Counter
	diskSync    prometheus.Histogram
	Leading     prometheus.Gauge
	snapshots   *prometheus.CounterVec
	persist     prometheus.Histogram
	checkpoints prometheus.Counter
	scores
}

const snapshotFailed = "failed"

// NewMetrics registers the metrics that events update. [Reporter.RegisterGauges] adds those that are read on demand.
func NewMetrics(registry prometheus.Registerer) *Metrics {
	set := instrument.New(registry, "bizra", nil)
	buckets := prometheus.ExponentialBuckets
	layers := instrument.Register(set, prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name:    "bizra_fsm_layer_seconds",
		Help:    "Time spent on one proof in each state machine layer, measured on every voter.",
		Buckets: buckets(0.0000002, 4, 11),
	}, []string{"layer"}))
	metrics := &Metrics{
		decided: set.Counters("fsm_proofs_total", "Total proofs applied by the state machine, by result code.",
			"code"),
		commit: set.Histogram("raft_commit_seconds",
			"Time from proposing a Raft entry to receiving its result, measured on the leader.",
			buckets(0.0005, 2, 14)),
		Apply: set.Histogram("fsm_apply_seconds",
			"Time to evaluate and write one batch of Raft entries, measured on every voter.",
			buckets(0.0001, 2, 15)),
		batch: set.Histogram("raft_batch_proofs", "Number of proofs per Raft entry.", buckets(1, 2, 10)),
		RefusedRPC: set.Counter("raft_rpcs_refused_total",
			"Total Raft RPCs rejected because the sender was not authorized."),
		overloaded: set.Counter("raft_proofs_overloaded_total", "Total proofs rejected because the queue was full."),
		diskSync: set.Histogram("disk_sync_seconds",
			"Time to append entries to the Raft log and sync it to disk, measured on every voter.",
			buckets(0.00025, 2, 16)),
		Leading:   set.Gauge("raft_is_leader", "Whether this node is the leader of its region (1) or not (0)."),
		snapshots: set.Counters("raft_snapshots_total", "Snapshots taken, by result.", "result"),
		persist: set.Histogram("raft_snapshot_seconds",
			"Time to take a snapshot, including syncing the state and truncating the Raft log.", buckets(0.001, 2, 15)),
		checkpoints: set.Counter("fsm_checkpoints_total", "Total checkpoints applied by the state machine."),
		scores:      newScores(set),
	}

	for _, l := range fsm.Layers() {
		metrics.layers = append(metrics.layers, layers.WithLabelValues(l.String()))
	}

	// A series that starts with its first event hides this event from rate().
	for _, c := range pci.Codes() {
		metrics.decided.WithLabelValues(c.String())
	}

	metrics.snapshots.WithLabelValues(snapshotFailed)
	return metrics
}

// RegisterGauges registers the metrics that are read on demand. entries returns the size of the ledger.
func (rp *Reporter) RegisterGauges(
	registry prometheus.Registerer, raftStatus func() region.ReplicaStatus, entries func() int64,
) {
	set := instrument.New(registry, "bizra", nil)
	instrument.Register(set, prometheus.Collector(newMarketMetrics(rp.State)))
	gauge := func(name, help string, f func(region.ReplicaStatus) float64) {
		set.GaugeFunc(name, help, func() float64 { return f(raftStatus()) })
	}

	gauge("raft_term", "Current Raft term.", func(st region.ReplicaStatus) float64 { return float64(st.Term) })
	gauge("raft_commit_index", "Raft commit index.", func(st region.ReplicaStatus) float64 {
		return float64(st.CommitIndex)
	})
	gauge("raft_applied_index", "Last Raft index applied by the state machine.", func(st region.ReplicaStatus) float64 {
		return float64(st.AppliedIndex)
	})
	gauge("raft_last_contact_seconds", "Time since the last message from the leader. Always 0 on the leader and "+
		"on read replicas.",
		func(st region.ReplicaStatus) float64 {
			if st.LastContact.IsZero() {
				return 0
			}
			return time.Since(st.LastContact).Seconds()
		})

	set.GaugeFunc("ledger_entries", "Number of entries in this node's ledger.",
		func() float64 { return float64(entries()) })
	set.GaugeFunc("ledger_time_ahead_seconds", "How far log time is ahead of the region's clock, or 0 if less "+
		"than a minute.",
		gaugeFunc(rp.logTimeAhead, func(l wire.LedgerStatus) int64 { return l.AheadMillis / 1000 }))
	set.GaugeFunc("ledger_time_ahead_until_timestamp_seconds",
		"Unix time at which the region's clock will catch up with log time, or 0 if it already has.",
		gaugeFunc(rp.logTimeAhead, func(l wire.LedgerStatus) int64 { return l.AheadUntil.Time().Unix() }))
	set.GaugeFunc("fsm_breakers_open", "Number of open circuit breakers. All instances of an agent share one breaker.",
		gaugeFunc(rp.openBreakers, func(names []string) int64 { return int64(len(names)) }))
	set.GaugeFunc("federation_document_version", "Version of the federation document active on this node.",
		func() float64 {
			return float64(rp.activeDocument().Version)
		})
	version := func(of func(outcome.StateVersionStatus) int64) func() float64 {
		return gaugeFunc(rp.Versions.Status, of)
	}
	set.GaugeFunc("fsm_state_version", "State version active on this node.",
		version(func(v outcome.StateVersionStatus) int64 {
			return v.Active
		}))
	set.GaugeFunc("fsm_state_version_known", "Latest state version that this binary supports.",
		version(func(v outcome.StateVersionStatus) int64 {
			return v.Known
		}))
	set.Flag("node_ready", "1 if the node is ready to serve requests.", func() bool {
		code, _ := rp.NotReady()
		return code == ""
	})

	set.GaugeFunc("node_peers_connected", "Number of connected peers.", func() float64 {
		return float64(len(rp.Host.Network().Peers()))
	})
	set.CounterFunc("node_port_refusals_total",
		"Total connections, streams and requests refused or evicted at the limits of the peer port.",
		func() float64 { return float64(p2p.PressureOf(rp.Host).Refusals) })
	free := func() (region.DiskSpace, error) { return region.FreeSpace(rp.DataDir.Dir) }
	set.GaugeFunc("disk_free_bytes", "Free bytes on the data directory's file system, or -1 if unknown.",
		gaugeFunc(free, func(space region.DiskSpace) int64 { return space.Bytes }))
}

// gaugeFunc returns the function of a gauge that shows a number from the result of read, or -1 if read fails.
func gaugeFunc[T any](read func() (T, error), number func(T) int64) func() float64 {
	return func() float64 {
		value, err := read()
		if err != nil {
			return -1
		}
		return float64(number(value))
	}
}

// layerTimer measures the time spent in each layer. A state machine is in one layer at a time, on one goroutine.
type layerTimer struct {
	costs []prometheus.Observer // by layer
	start time.Time             // Since reads one clock, and Now reads two
	since time.Duration         // from start to Enter
}

// NewLayerTimer returns the observer for one state machine.
func (m *Metrics) NewLayerTimer() fsm.Observer {
	return &layerTimer{costs: m.layers, start: time.Now()}
}

func (t *layerTimer) Enter(fsm.Layer) { t.since = time.Since(t.start) }

func (t *layerTimer) Leave(l fsm.Layer) {
	t.costs[l].Observe((time.Since(t.start) - t.since).Seconds())
}

// Applied counts a result of the state machine.
func (m *Metrics) Applied(res *fsm.Result) {
	for i := range res.Receipts {
		m.decided.WithLabelValues(res.Receipts[i].Code.String()).Inc()
	}
	if res.Checkpoint != nil {
		m.checkpoints.Inc()
	}
}

// Committed records a Raft entry with proofs.
func (m *Metrics) Committed(proofs int, took time.Duration) {
	m.batch.Observe(float64(proofs))
	m.commit.Observe(took.Seconds())
}

// LogSynced records an append to the Raft log.
func (m *Metrics) LogSynced(took time.Duration) { m.diskSync.Observe(took.Seconds()) }

// Overloaded counts proofs that found the queue full.
func (m *Metrics) Overloaded(proofs int) { m.overloaded.Add(float64(proofs)) }

// SnapshotTaken records an attempt to take a snapshot.
func (m *Metrics) SnapshotTaken(took time.Duration, err error) {
	if err != nil {
		m.snapshots.WithLabelValues(snapshotFailed).Inc()
		return
	}
	m.snapshots.WithLabelValues("ok").Inc()
	m.persist.Observe(took.Seconds())
}

// marketMetrics exports the region's market. Without a market there are no series.
type marketMetrics struct {
	state  fsm.ViewOpener
	gauges []marketGauge
	units  []unitGauge
}

type marketGauge struct {
	*prometheus.Desc
	of func(*computemarket.Status) float64
}

// unitGauge has a series for each resource.
type unitGauge struct {
	*prometheus.Desc
	of func(*computemarket.Status, market.Resource) float64
}

func newMarketMetrics(state fsm.ViewOpener) *marketMetrics {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(prometheus.BuildFQName("bizra", "market", name), help, labels, nil)
	}
	credits := func(micro int64) float64 { return float64(micro) / market.Credit }
	return &marketMetrics{state, []marketGauge{
		{
			desc("gini", "Gini coefficient of the units held, for the most unequally held resource."),
			func(s *computemarket.Status) float64 { return s.Gini.Float64() },
		},
		{
			desc("holders", "Number of owners that hold a license."),
			func(s *computemarket.Status) float64 { return float64(s.Head.Holders) },
		},
		{
			desc("declared_credits", "Sum of the declared prices of all licenses."),
			func(s *computemarket.Status) float64 { return credits(s.Head.Declared) },
		},
		{
			desc("supply_credits", "Total supply of credits."),
			func(s *computemarket.Status) float64 { return credits(s.Head.Supply) },
		},
		{
			desc("treasury_credits", "Credits that have not been granted or were paid for unowned licenses."),
			func(s *computemarket.Status) float64 { return credits(s.Head.Treasury) },
		},
		{
			desc("pot_credits", "Tax to be paid out at the next epoch."),
			func(s *computemarket.Status) float64 { return credits(s.Head.Pot) },
		},
		{
			desc("epochs", "Epochs settled since the market was bootstrapped."),
			func(s *computemarket.Status) float64 { return float64(s.Head.Epoch) },
		},
	}, []unitGauge{
		{
			desc("units_issued", "Number of licensed units, by resource.", "resource"),
			func(s *computemarket.Status, r market.Resource) float64 { return float64(s.Head.Issued[r]) },
		},
		{
			desc("units_capacity", "Total number of units, by resource.", "resource"),
			func(s *computemarket.Status, r market.Resource) float64 { return float64(s.Rules.Capacity[r]) },
		},
		{
			desc("unit_price_credits", "Price of an unowned unit, by resource.", "resource"),
			func(s *computemarket.Status, r market.Resource) float64 { return credits(s.Rules.UnitPrice[r]) },
		},
	}}
}

func (m *marketMetrics) Describe(ch chan<- *prometheus.Desc) {
	for _, g := range m.gauges {
		ch <- g.Desc
	}
	for _, g := range m.units {
		ch <- g.Desc
	}
}

func (m *marketMetrics) Collect(ch chan<- prometheus.Metric) {
	s, err := fsm.Query(m.state, (*fsm.View).Market)
	if err != nil || s == nil {
		return // requests report the error
	}

	for _, g := range m.gauges {
		ch <- prometheus.MustNewConstMetric(g.Desc, prometheus.GaugeValue, g.of(s))
	}

	for r := range market.ResourceCount {
		if s.Rules.Capacity[r] == 0 && s.Head.Issued[r] == 0 {
			continue
		}
		for _, g := range m.units {
			ch <- prometheus.MustNewConstMetric(g.Desc, prometheus.GaugeValue, g.of(s, r), r.String())
		}
	}
}
