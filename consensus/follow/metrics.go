package follow

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/internal/instrument"
)

// ledgerLabel returns the label "origin", which names the region whose ledger a metric describes. The label "region" is
// left for Prometheus to set to the node's own region.
func ledgerLabel(region string) prometheus.Labels { return prometheus.Labels{"origin": region} }

type serverMetrics struct {
	streams     prometheus.Gauge
	entries     prometheus.Counter
	bytes       prometheus.Counter
	checkpoints prometheus.Counter
	ended       *prometheus.CounterVec // by reason, of a closed set
}

func newServerMetrics(cfg *ServerConfig) *serverMetrics {
	s := instrument.New(cfg.Metrics, "bizra_entries_server", ledgerLabel(cfg.Region))
	return &serverMetrics{
		streams:     s.Gauge("streams", "Number of followers currently being served."),
		entries:     s.Counter("entries_total", "Entries sent to followers."),
		bytes:       s.Counter("bytes_total", "Bytes of entries sent to followers."),
		checkpoints: s.Counter("checkpoints_total", "Checkpoints sent to followers."),
		ended:       s.Counters("ended_total", "Streams closed, by reason.", "reason"),
	}
}

// recordSent counts the entries, bytes and checkpoint of a frame that was sent.
func (m *serverMetrics) recordSent(f *frame) {
	m.entries.Add(float64(len(f.Entries)))
	m.bytes.Add(float64(entryBytes(f.Entries)))
	if f.Checkpoint != nil {
		m.checkpoints.Inc()
	}
}

type followerMetrics struct {
	*instrument.Set
	entries     prometheus.Counter
	bytes       prometheus.Counter
	checkpoints prometheus.Counter
	peersLeft   *prometheus.CounterVec // by reason, of a closed set
	early       prometheus.Counter
	refused     *prometheus.CounterVec // by code, of a closed set
}

func newFollowerMetrics(cfg *Config, status func() FollowerStatus) *followerMetrics {
	set := instrument.New(cfg.Metrics, "bizra_follow", ledgerLabel(cfg.Region))
	gauge := func(name, help string, value func(FollowerStatus) float64) {
		set.GaugeFunc(name, help, func() float64 { return value(status()) })
	}
	gauge("size_entries", "Number of entries in the replica.",
		func(s FollowerStatus) float64 { return float64(s.Size) })
	gauge("lag_entries", "Number of entries the replica was behind as of the upstream peer's last message.",
		func(s FollowerStatus) float64 {
			return float64(s.LagEntries)
		})
	gauge("lag_seconds", "Log time by which the replica was behind as of the upstream peer's last message.",
		func(s FollowerStatus) float64 {
			return float64(s.LagMillis) / 1000
		})
	gauge("age_seconds", "Upper bound on the time since the replica was last fully caught up with the region.",
		func(s FollowerStatus) float64 {
			return s.Age.Seconds()
		})
	gauge("diverged", "1 if the replica diverged and the follower stopped.", func(s FollowerStatus) float64 {
		return instrument.Bool(s.Diverged != "")
	})
	return &followerMetrics{
		Set:     set,
		entries: set.Counter("entries_total", "Entries received from peers and replayed."),
		bytes:   set.Counter("bytes_total", "Bytes of entries received from peers."),
		checkpoints: set.Counter("checkpoints_total",
			"Checkpoints received from peers that matched the replica's checkpoints."),
		peersLeft: set.Counters("peers_disconnected_total",
			"Number of times the follower disconnected a peer, by reason.", "reason"),
		early: set.Counter("early_total", "Number of times an entry from another region was delayed because its "+
			"log time was more than 10 s ahead of the local clock."),
		refused: set.Counters("refused_total",
			"Entries and checkpoints from another region that were rejected during replay, by code.",
			"code"),
	}
}

// entryBytes returns the total length of entries.
func entryBytes(entries [][]byte) int {
	n := 0
	for _, e := range entries {
		n += len(e)
	}
	return n
}
