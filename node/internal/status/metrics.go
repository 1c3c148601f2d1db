package status

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/computemarket"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// Metrics are the node's own metrics. The HTTP API and the follower have others.
type Metrics struct {
	decided    *prometheus.CounterVec // by reject code; on every voter
	commit     prometheus.Histogram
	Apply      prometheus.Histogram
	layers     []prometheus.Observer // by layer of the state machine
	batch      prometheus.Histogram
	RefusedRPC prometheus.Counter
	overloaded prometheus.Counter
	ClockOff   prometheus.Gauge
	Leading    prometheus.Gauge
	snapshots  *prometheus.CounterVec
	persist    prometheus.Histogram
	seals      prometheus.Counter
	scores
}

const snapshotFailed = "failed"

// NewMetrics registers the metrics that events update. [Reporter.RegisterGauges] adds those that are read on demand.
func NewMetrics(registry prometheus.Registerer) *Metrics {
	set := instrument.New(registry, "bizra", nil)
	buckets := prometheus.ExponentialBuckets
	layers := instrument.Register(set, prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name:    "bizra_fsm_layer_seconds",
		Help:    "What one proof cost in a layer of the state machine, on every voter.",
		Buckets: buckets(0.0000002, 4, 11),
	}, []string{"layer"}))
	metrics := &Metrics{
		decided: set.Counters("fsm_proofs_total", "Proofs applied by the state machine, by the name of their code.",
			"code"),
		commit: set.Histogram("raft_commit_seconds",
			"Time from the proposal of a Raft entry to its result, on the leader.", buckets(0.0005, 2, 14)),
		Apply: set.Histogram("fsm_apply_seconds",
			"One call of the state machine, on every voter: some Raft entries, decided and written.",
			buckets(0.0001, 2, 15)),
		batch:      set.Histogram("raft_batch_proofs", "Proofs in one Raft entry.", buckets(1, 2, 10)),
		RefusedRPC: set.Counter("raft_rpcs_refused_total", "Raft RPCs refused because of who sent them."),
		overloaded: set.Counter("raft_proofs_overloaded_total", "Proofs refused because the queue was full."),
		ClockOff: set.Gauge("raft_clock_offset_seconds",
			"How far this node's clock is ahead of the median of the voters' clocks; 0 within 2 s."),
		Leading:   set.Gauge("raft_leading", "1 while this node leads its region."),
		snapshots: set.Counters("raft_snapshots_total", "Snapshots taken, by result.", "result"),
		persist: set.Histogram("raft_snapshot_seconds",
			"Time to take a snapshot: to sync the state and truncate Raft's log.", buckets(0.001, 2, 15)),
		seals:  set.Counter("fsm_seals_total", "Seals applied."),
		scores: newScores(set),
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
	instrument.Register(set, prometheus.Collector(newTwinMetrics(rp)))
	gauge := func(name, help string, f func(region.ReplicaStatus) float64) {
		set.GaugeFunc(name, help, func() float64 { return f(raftStatus()) })
	}

	gauge("raft_term", "Raft term.", func(st region.ReplicaStatus) float64 { return float64(st.Term) })
	gauge("raft_commit_index", "Raft commit index.", func(st region.ReplicaStatus) float64 {
		return float64(st.CommitIndex)
	})
	gauge("raft_applied_index", "Raft index applied by the state machine.", func(st region.ReplicaStatus) float64 {
		return float64(st.AppliedIndex)
	})
	gauge("raft_last_contact_seconds", "Time since the last message from the leader; 0 on the leader and on members.",
		func(st region.ReplicaStatus) float64 {
			if st.LastContact.IsZero() {
				return 0
			}
			return time.Since(st.LastContact).Seconds()
		})

	set.Flag("disk_low", "1 while the disk is so full that this node accepts no proofs when it leads.", func() bool {
		return raftStatus().DiskLow
	})
	set.GaugeFunc("ledger_entries", "Entries in this node's ledger.", func() float64 { return float64(entries()) })
	set.GaugeFunc("ledger_time_ahead_seconds", "How far log time is ahead of the region's clock; 0 below a minute.",
		measure(rp.logTimeAhead, func(l wire.LedgerStatus) int64 { return l.AheadMillis / 1000 }))
	set.GaugeFunc("ledger_time_ahead_until_timestamp_seconds",
		"When the region's clock will have caught up with log time, in seconds since 1970; 0 if it has.",
		measure(rp.logTimeAhead, func(l wire.LedgerStatus) int64 { return l.AheadUntil.Time().Unix() }))
	set.GaugeFunc("fsm_breakers_open", "Open circuit breakers. The instances of an agent share one.",
		measure(rp.openBreakers, func(names []string) int64 { return int64(len(names)) }))
	set.GaugeFunc("fsm_record_gaps",
		"Agents on machines whose numbered records have had a gap for ten minutes to a day; at most 100.",
		measure(rp.recordGaps, func(machines []outcome.Numbering) int64 { return int64(len(machines)) }))
	set.GaugeFunc("federation_document_version", "Version of the federation document in force here.", func() float64 {
		return float64(rp.inForce().Version)
	})
	set.GaugeFunc("federation_regions_pending",
		"Regions that get no votes until this region has taken over the locks on them, on the leader.",
		func() float64 { return float64(rp.Chooser.Pending()) })
	version := func(of func(outcome.StateVersionStatus) int64) func() float64 { return measure(rp.Versions.Status, of) }
	set.GaugeFunc("fsm_state_version", "State version in force here.",
		version(func(v outcome.StateVersionStatus) int64 {
			return v.Active
		}))
	set.GaugeFunc("fsm_state_version_known", "The newest state version that this program knows.",
		version(func(v outcome.StateVersionStatus) int64 {
			return v.Known
		}))
	set.GaugeFunc("fsm_state_version_waits", "Nodes and regions that the next state version waits for, on the leader.",
		version(func(v outcome.StateVersionStatus) int64 { return int64(len(v.WaitsFor)) }))
	set.Flag("node_ready", "1 while the node can serve.", func() bool {
		code, _ := rp.NotReady()
		return code == ""
	})
	set.Flag("node_reload_failed", "1 if the node could not apply its configuration at the last SIGHUP.",
		rp.ReloadFailed.Load)
	set.GaugeFuncs("node_expiry_timestamp_seconds",
		"When the node's certificate for HTTPS or its invitation expires, in seconds since 1970; 0 if it has none.",
		"what",
		expiring(), func(i int) float64 {
			if at, ok := rp.expiry(expiring()[i]); ok {
				return float64(at.Unix())
			}
			return 0
		})

	set.GaugeFunc("node_peers_connected", "Peers connected.", func() float64 {
		return float64(len(rp.Host.Network().Peers()))
	})
	free := func() (region.DiskSpace, error) { return region.FreeSpace(rp.DataDir.Dir) }
	set.GaugeFunc("disk_free_bytes", "Bytes free on the file system of the home, -1 if it does not say.",
		measure(free, func(space region.DiskSpace) int64 { return space.Bytes }))
	set.GaugeFunc("disk_free_files",
		"Files (inodes) that can still be made on the file system of the home, -1 if it does not say.",
		measure(free, func(space region.DiskSpace) uint64 { return space.Files }))
}

// measure returns the function of a gauge that shows a number from the result of read, or -1 if read fails.
func measure[T any, N int64 | uint64](read func() (T, error), number func(T) N) func() float64 {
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
	if res.Seal != nil {
		m.seals.Inc()
	}
}

// Committed records a Raft entry with proofs.
func (m *Metrics) Committed(proofs int, took time.Duration) {
	m.batch.Observe(float64(proofs))
	m.commit.Observe(took.Seconds())
}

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
			desc("gini", "Highest Gini coefficient of a resource, free units shared: at most 0.35 after an epoch."),
			func(s *computemarket.Status) float64 { return s.Highest.Gate.Float64() },
		},
		{
			desc("holdings_gini", "Highest plain Gini coefficient of the holders' units of a resource."),
			func(s *computemarket.Status) float64 { return s.Highest.Holdings.Float64() },
		},
		{
			desc("holders", "Owners with a license."),
			func(s *computemarket.Status) float64 { return float64(s.Head.Holders) },
		},
		{
			desc("declared_credits", "Sum of the prices of all licenses."),
			func(s *computemarket.Status) float64 { return credits(s.Head.Declared) },
		},
		{
			desc("supply_credits", "All credits."),
			func(s *computemarket.Status) float64 { return credits(s.Head.Supply) },
		},
		{
			desc("treasury_credits", "Credits that were not granted, or were paid for licenses that nobody held."),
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
			desc("units_issued", "Units under license, by resource.", "resource"),
			func(s *computemarket.Status, r market.Resource) float64 { return float64(s.Head.Issued[r]) },
		},
		{
			desc("units_capacity", "All units, by resource.", "resource"),
			func(s *computemarket.Status, r market.Resource) float64 { return float64(s.Rules.Capacity[r]) },
		},
		{
			desc("unit_price_credits", "Price of a unit that nobody holds, by resource.", "resource"),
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
