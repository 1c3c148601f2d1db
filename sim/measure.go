package sim

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/report"
)

// measurements collects measurements while the workload runs.
type measurements struct {
	world   *testbed
	numbers map[*world.Node]int
	before  map[string]int64 // by region: entries certified before the workload, which restarted nodes report again
	entries map[string]int64 // by region: sealed between begin and end
	began   time.Time
	ended   time.Time
	traffic traffic
	copies  gossip.CertificateCounts // of certificates: before the workload, and after end those of the run

	mu        sync.Mutex
	published map[string]publication         // by region: the last certificate
	sealed    map[string]map[int64]time.Time // by region and size: when the first voter applied a seal
	spread    map[string]map[int64]*arrivals // by region and size of the certificate
}

// publication records the time and the sender of a certificate's first publication.
type publication struct {
	at time.Time
	by int // number of the node
}

// arrivals records when each node received a certificate, by node number.
type arrivals struct {
	publication
	took  []time.Duration
	known []bool
	count int // nodes that know it
}

func newMeasurements() *measurements {
	return &measurements{
		traffic:   traffic{counts: newCounts()},
		numbers:   map[*world.Node]int{},
		before:    map[string]int64{},
		entries:   map[string]int64{},
		published: map[string]publication{},
		sealed:    map[string]map[int64]time.Time{},
		spread:    map[string]map[int64]*arrivals{},
	}
}

func (m *measurements) begin(w *testbed) {
	m.world = w
	m.began = time.Now()
	for i, n := range w.All() {
		m.numbers[n] = i
	}

	for _, r := range w.Regions() {
		m.before[r] = w.Auditor.Certified(r)
		m.entries[r] = -w.Auditor.LedgerSize(r)
	}

	m.traffic.counting.Store(true)
	m.copies = w.countCertificateCopies()
	w.Auditor.Listen(m.observe)
}

// commitTime returns the shortest time of a commit: a round trip to the other voters of the region, if there are any.
func (m *measurements) commitTime() time.Duration {
	if m.world.Config.Voters == 1 {
		return 0
	}
	return 2 * world.LatencyNear
}

// end stops measuring the traffic. Certificates that arrive later are still recorded.
func (m *measurements) end() {
	m.ended = time.Now()
	m.traffic.counting.Store(false)
	for _, r := range m.world.Regions() {
		m.entries[r] += m.world.Auditor.LedgerSize(r)
	}

	now := m.world.countCertificateCopies()
	// The counters of a node start again when it restarts, so the sum may have fallen.
	m.copies = gossip.CertificateCounts{
		Received:   now.Received - min(now.Received, m.copies.Received),
		Duplicates: now.Duplicates - min(now.Duplicates, m.copies.Duplicates),
	}
}

// countCertificateCopies sums up the counters of all running nodes.
func (w *testbed) countCertificateCopies() (sum gossip.CertificateCounts) {
	for _, n := range w.All() {
		if up := n.Running(); up != nil {
			c := up.CertificateCopies()
			sum.Received += c.Received
			sum.Duplicates += c.Duplicates
		}
	}
	return sum
}

// observe records when a seal is first applied, and when each node first learns of a certificate.
func (m *measurements) observe(n *world.Node, res *fsm.Result, l *attest.NewCertificate) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if res != nil && res.Checkpoint != nil {
		getOrMake(m.sealed, n.Region, res.Checkpoint.Size, time.Now)
	}
	if l != nil && l.Size > m.before[l.Origin] {
		a := getOrMake(m.spread, l.Origin, l.Size, func() *arrivals {
			// A node can report a certificate before it publishes it. The last publication is then of an earlier one.
			p, ok := m.published[l.Origin]
			if !ok || p.at.Before(m.sealed[l.Origin][l.Size]) {
				p = publication{time.Now(), m.numbers[n]}
			}
			return &arrivals{
				publication: p,
				took:        make([]time.Duration, len(m.numbers)),
				known:       make([]bool, len(m.numbers)),
			}
		})
		if i := m.numbers[n]; !a.known[i] {
			a.took[i] = time.Since(a.at)
			a.known[i] = true
			a.count++
		}
	}
}

// recordPublication records when a node publishes a certificate.
func (m *measurements) recordPublication(n *world.Node, t attest.Topic) {
	if t.Name != attest.TopicCertificates {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.published[n.Region] = publication{time.Now(), m.numbers[n]}
}

func getOrMake[T any](of map[string]map[int64]T, region string, size int64, create func() T) T {
	if of[region] == nil {
		of[region] = map[int64]T{}
	}
	v, ok := of[region][size]
	if !ok {
		v = create()
		of[region][size] = v
	}
	return v
}

// countCertificates returns the number of certificates since the workload began.
func (m *measurements) countCertificates() (count int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, of := range m.spread {
		count += len(of)
	}
	return count
}

// countHonestCertificates counts the certificates that honest regions published between two seconds of the workload.
func (m *measurements) countHonestCertificates(from, until float64) (count int) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for region, certificates := range m.spread {
		for _, certificate := range certificates {
			at := certificate.at.Sub(m.began).Seconds()
			if from < at && at <= until && !m.world.IsByzantine(region) {
				count++
			}
		}
	}
	return count
}

// laggingNodes returns the honest nodes that were never down, and lack the latest certificate of a region. Restarted
// nodes receive the next one. A Byzantine region may have stopped in the middle of publishing, so its certificates do
// not count.
func (m *measurements) laggingNodes() []*world.Node {
	m.mu.Lock()
	defer m.mu.Unlock()

	var incomplete []*arrivals
	for region, of := range m.spread {
		latest := of[slices.Max(slices.Collect(maps.Keys(of)))]
		if latest.count < len(m.numbers) && !m.world.IsByzantine(region) {
			incomplete = append(incomplete, latest)
		}
	}

	return slices.DeleteFunc(m.world.All(), func(n *world.Node) bool {
		number, isMeasured := m.numbers[n]
		if !isMeasured || n.Running() == nil || n.Starts > 1 || !n.IsHonest() {
			return true
		}
		return !slices.ContainsFunc(incomplete, func(a *arrivals) bool { return !a.known[number] })
	})
}

// fillSkipped handles nodes that skipped a certificate, or got it only after the next one. That covers it, so they get
// its time.
func (m *measurements) fillSkipped() {
	for _, of := range m.spread {
		sizes := slices.Sorted(maps.Keys(of))
		for s := len(sizes) - 2; s >= 0; s-- {
			a := of[sizes[s]]
			next := of[sizes[s+1]]
			for i := range a.took {
				tookNext := max(0, next.at.Add(next.took[i]).Sub(a.at))
				if next.known[i] && (!a.known[i] || tookNext < a.took[i]) {
					a.took[i] = tookNext
					a.known[i] = true
				}
			}
		}
	}
}

// attestedAt returns when the first certificate that covers an entry was published.
func (m *measurements) attestedAt(region string, index int64) (at time.Time, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, size := range slices.Sorted(maps.Keys(m.spread[region])) {
		if size > index {
			return m.spread[region][size].at, true
		}
	}
	return at, false
}

// traffic counts writes to streams by protocol.
type traffic struct {
	counting atomic.Bool
	counts   map[protocol.ID]*writes // does not change; the empty ID is for other protocols
}

type writes struct{ messages, bytes atomic.Int64 }

func newCounts() map[protocol.ID]*writes {
	counts := map[protocol.ID]*writes{"": {}}
	for _, r := range p2p.Rules() {
		counts[r.Protocol] = &writes{}
	}
	return counts
}

func (t *traffic) tap(proto protocol.ID, data []byte) {
	if !t.counting.Load() {
		return
	}
	c := t.counts[proto]
	if c == nil {
		c = t.counts[""]
	}
	c.messages.Add(1)
	c.bytes.Add(int64(len(data)))
}

func (t *traffic) countMessages() (sum int64) {
	for _, c := range t.counts {
		sum += c.messages.Load()
	}
	return sum
}

// trafficReport sums up the traffic by protocol, per node and per certificate.
func (m *measurements) trafficReport(nodes, certificates int) (r report.Traffic) {
	t := &m.traffic
	var bytes int64
	for proto, c := range t.counts {
		p := report.Protocol{Name: cmp.Or(string(proto), "other"), Messages: c.messages.Load(), Bytes: c.bytes.Load()}
		if p.Messages > 0 {
			r.Protocols = append(r.Protocols, p)
		}
		bytes += p.Bytes
	}

	slices.SortFunc(r.Protocols, func(a, b report.Protocol) int { return cmp.Compare(b.Messages, a.Messages) })
	r.MessagesPerNode = float64(t.countMessages()) / float64(nodes)
	r.BytesPerNode = float64(bytes) / float64(nodes)
	r.Copies = int64(m.copies.Received)       //nolint:gosec // counts of one run
	r.Duplicates = int64(m.copies.Duplicates) //nolint:gosec // counts of one run
	if certificates > 0 {
		r.CopiesPerNodeCertificate = float64(r.Copies) / float64(nodes*certificates)
	}
	if delivered := r.Copies - r.Duplicates; delivered > 0 {
		r.DuplicatesPerDelivery = float64(r.Duplicates) / float64(delivered)
	}
	return r
}
