package invariant

import (
	"runtime"
	"runtime/metrics"
)

// Limits for the growth during a run.
const (
	heapGrowthMax      = 0.5       // relative to the baseline
	heapSlackBytes     = 128 << 20 // for pools and garbage
	entryBytesMax      = 8 << 10   // per ledger entry and node that holds it, with indices and trees
	certificateBytes   = 2 << 10   // per certificate and node, in GossipSub's caches
	raftBufferBytes    = 2 << 20   // per follower: up to four streams, with 256 KiB at each end
	goroutineGrowthMax = 0.5
	goroutineSlack     = 2000
)

// CertificatesCached is the most certificates of one region in GossipSub's caches. A region gets one per second, and
// the caches keep a message for two minutes.
const CertificatesCached = 120

// bounds checks that memory, goroutines and network queues grow only with the ledgers.
type bounds struct {
	Tally
	baseline *resourceUsage
	measure  func() resourceUsage // nil if the auditor of another world measures the process
	liveHeap func() int64         // bytes that survived the last garbage collection
}

// resourceUsage describes how much a world uses.
type resourceUsage struct {
	heapBytes  int64
	goroutines int
	queueBytes int   // of the fullest stream
	entries    int64 // ledger entries, counted once for each node that holds them

	certificates int64  // that have formed so far
	collections  uint32 // garbage collections so far
	followers    int64  // voters that do not lead, in all regions
}

// audit takes the baseline at the first call and compares with it later.
func (b *bounds) audit() error {
	if b.measure == nil {
		return nil
	}
	if b.baseline == nil {
		runtime.GC()
		now := b.measure()
		b.baseline = &now
		return nil
	}

	b.checks.Add(1)
	now := b.measure()
	baseline := b.baseline
	audited := b.auditor.world

	allowed := heapBytesAllowed(*baseline, now, int64(len(audited.Regions())), int64(len(audited.All())))

	// That number includes garbage, and the last collection may have run during a burst, such as the catch-up after a
	// partition. A new one takes seconds in a large world, so force it only if the last one cannot clear the run.
	if now.heapBytes > allowed {
		if now.collections == baseline.collections || b.liveHeap() > allowed {
			runtime.GC()
		}
		now.heapBytes = b.liveHeap()
	}

	if now.heapBytes > allowed {
		b.Violatedf("the heap grew from %d MiB to %d MiB with %d new ledger entries; the limit is %d MiB",
			baseline.heapBytes>>20, now.heapBytes>>20, now.entries-baseline.entries, allowed>>20)
	}

	limit := baseline.goroutines + int(goroutineGrowthMax*float64(baseline.goroutines)) + goroutineSlack
	if now.goroutines > limit {
		b.Violatedf("the number of goroutines grew from %d to %d; the limit is %d",
			baseline.goroutines, now.goroutines, limit)
	}
	if limit := audited.Net.QueueBytesMax(); now.queueBytes > limit {
		b.Violatedf("a stream holds %d unread bytes; the limit is %d", now.queueBytes, limit)
	}
	return nil
}

// heapBytesAllowed returns the limit for the heap of a world that has grown from baseline to now.
func heapBytesAllowed(baseline, now resourceUsage, regions, nodes int64) int64 {
	allowed := baseline.heapBytes + int64(heapGrowthMax*float64(baseline.heapBytes)) + heapSlackBytes
	allowed += (now.entries - baseline.entries) * entryBytesMax

	// A leader opens most of its streams only under load or after a fault, and so after the baseline.
	allowed += now.followers * raftBufferBytes

	// Each region may have one more certificate, which formed before the baseline and arrived after it.
	cached := min(regions+now.certificates-baseline.certificates, regions*CertificatesCached)
	return allowed + cached*nodes*certificateBytes
}

func liveHeap() int64 {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	return int64(live[0].Value.Uint64()) //nolint:gosec // a heap of less than 8 EiB
}

func (b *bounds) measureWorld() resourceUsage {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	w := b.auditor.world
	s := resourceUsage{
		heapBytes:   int64(m.HeapAlloc), //nolint:gosec // a heap of less than 8 EiB
		goroutines:  runtime.NumGoroutine(),
		queueBytes:  w.Net.QueueBytes(),
		collections: m.NumGC,

		certificates: b.auditor.certificateCount(),
	}
	for _, region := range w.Regions() {
		holders := len(w.Nodes(region)) + (len(w.Regions())-1)*w.Config.Voters
		if w.SharesLedgers() {
			// The read replicas share one state, and the mirrors one on each side of a partition.
			holders = w.Config.Voters + 3
		}
		s.followers += int64(w.Config.Voters - 1)
		s.entries += int64(holders) * b.auditor.LedgerSize(region)
	}

	return s
}

// TakeBaseline measures what the process uses now. Later audits check how much that has grown.
func (a *Auditor) TakeBaseline() error { return a.bounds.audit() }

// IgnoreBounds turns off the checks of [Bounds].
func (a *Auditor) IgnoreBounds() { a.bounds.measure = nil }

// ShareBounds makes the first of several auditors in one process check the bounds for all, since they share a heap.
func ShareBounds(auditors []*Auditor) {
	for _, a := range auditors {
		a.IgnoreBounds()
	}

	auditors[0].bounds.measure = func() (all resourceUsage) {
		for _, a := range auditors {
			s := a.bounds.measureWorld()
			s.entries += all.entries
			s.certificates += all.certificates
			s.followers += all.followers
			s.queueBytes = max(s.queueBytes, all.queueBytes)
			all = s
		}
		return all
	}
}
