package api

import (
	"errors"
	"maps"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

const metricsPath = "/metrics"

// metrics are the metrics of the HTTP API. Clients cannot create new label values.
type metrics struct {
	requests      *prometheus.CounterVec   // route, status
	seconds       *prometheus.HistogramVec // route
	proofs        *prometheus.CounterVec   // code
	rejected      *prometheus.CounterVec   // limit
	panics        prometheus.Counter
	inFlight      prometheus.Gauge
	waiting       *prometheus.GaugeVec   // what
	events        *prometheus.CounterVec // kind
	streamsClosed prometheus.Counter
	lastBackup    prometheus.Gauge
	lastAudit     *prometheus.GaugeVec // source, result

	mu         sync.Mutex
	unrecorded map[string]int64 // rejected proofs that got no entry, by the name of their code
}

// Values of the "limit" label.
const (
	limitRequests = "requests"
	// Idle connections that were closed for new ones.
	limitConnections = "connections"
	limitBodies      = "bodies"
	limitBundles     = "bundles"
	limitRate        = "rate"    // of one client address or token
	limitWaits       = "waits"   // also a value of the "what" label
	limitStreams     = "streams" // likewise
)

// newMetrics creates and registers the metrics of one server.
func newMetrics(registry prometheus.Registerer) (*metrics, error) {
	// The set has no registry. Its metrics are registered below, because two servers must not share them.
	s := instrument.New(nil, "bizra_http", nil)
	all := &metrics{
		unrecorded: map[string]int64{},
		requests:   s.Counters("requests_total", "Total HTTP requests, by route and status code.", "route", "status"),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "bizra_http_request_seconds",
			Help:    "Time from receiving request headers to sending the response, by route.",
			Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 15},
		}, []string{"route"}),
		proofs: s.Counters("proofs_total",
			"Total proofs submitted over HTTP, by outcome. UNDECIDED means that no node could "+
				"reach a decision.", "code"),
		rejected: s.Counters("rejected_total", "Total requests rejected because a limit was reached, by limit.",
			"limit"),
		panics:   s.Counter("panics_total", "Total requests that caused a panic. Each one is a bug; please report it."),
		inFlight: s.Gauge("requests_in_flight", "Number of requests currently being served."),
		waiting: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "bizra_http_waiting",
			Help: "Number of requests waiting for proof finality or for events.",
		}, []string{"what"}),
		events: s.Counters("events_total", "Total events sent, by kind.", "kind"),
		streamsClosed: s.Counter("streams_dropped_total",
			"Event streams closed because the client was too slow or had disconnected."),
		lastBackup: instrument.New(nil, "bizra_backup", nil).Gauge("timestamp_seconds",
			"Time at which bizra ledger backup last reported an up-to-date backup, or 0 if it has not since startup."),
		lastAudit: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "bizra_audit_timestamp_seconds",
			Help: "Time of the last bizra ledger audit --report, by source and result, or 0 if none since startup.",
		}, []string{"source", "result"}),
	}

	// Each known series starts at zero, or rate() would miss its first event.
	for _, c := range pci.Codes() {
		all.proofs.WithLabelValues(c.String())
	}
	all.proofs.WithLabelValues(codeUndecided)
	for _, limit := range []string{limitRequests, limitConnections, limitBodies, limitBundles, limitRate} {
		all.rejected.WithLabelValues(limit)
	}

	for _, source := range []string{wire.AuditOfNode, wire.AuditOfBackup} {
		all.lastAudit.WithLabelValues(source, wire.AuditPassed)
		all.lastAudit.WithLabelValues(source, wire.AuditFailed)
	}

	for _, kind := range eventKinds() {
		all.events.WithLabelValues(kind)
	}

	var errs []error
	for _, c := range []prometheus.Collector{
		all.requests, all.seconds, all.proofs, all.rejected, all.panics, all.inFlight, all.waiting, all.events,
		all.lastBackup, all.lastAudit, all.streamsClosed,
	} {
		errs = append(errs, registry.Register(c))
	}

	return all, errors.Join(errs...)
}

// codeUndecided is the "code" label of a proof on which no decision was reached.
const codeUndecided = "UNDECIDED"

func (m *metrics) observeRequest(route string, status int, took time.Duration) {
	m.requests.WithLabelValues(route, strconv.Itoa(status)).Inc()
	m.seconds.WithLabelValues(route).Observe(took.Seconds())
}

// observeProof counts a submitted proof by its result code. It also counts it as unrecorded if it was rejected without
// a ledger entry.
func (m *metrics) observeProof(result ProofResult) {
	name := resultCodeName(result)
	m.proofs.WithLabelValues(name).Inc()
	if name != codeUndecided && (result.Err != nil || result.Receipt.Index == nil) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.unrecorded[name]++
	}
}

// unrecordedProofs returns how many proofs this server has seen rejected without a ledger entry, by code name.
func (m *metrics) unrecordedProofs() map[string]int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.unrecorded)
}

// resultCodeName returns the name of a result's code, or [codeUndecided] for an error that is not a rejection.
func resultCodeName(result ProofResult) string {
	if result.Err == nil {
		return result.Receipt.Code.String()
	}
	if r, ok := errors.AsType[*pci.Reject](result.Err); ok {
		return r.Code.String()
	}
	return codeUndecided
}
