package follow

import (
	"math"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/protocol/federation"
)

const (
	paceMin   = 100     // entries per second that a region may commit whatever they cost
	workBytes = 4 << 10 // count as an extra entry
	// replayFactor is how much longer a mirror takes for an entry than a voter of the entry's region takes to apply it.
	// The mirror also parses the entry, and verifies its signature.
	replayFactor = 2
	speedPeriod  = 2 * time.Second // of one measurement
	speedPeriods = 30              // the best of this many counts, because other work can only slow a measurement

	// A certificate is late after twice the usual latency plus lateMargin, and at most after lateMax.
	lateMargin        = 500 * time.Millisecond
	lateMax           = 1800 * time.Millisecond
	latencyDrift      = 5 * time.Millisecond // by which one certificate can raise the usual latency
	lateCheckInterval = 100 * time.Millisecond

	// Lifting the pace at once would make the certificates late again.
	paceDoubling = 10 * time.Second
	paceDuration = time.Minute // since the last late certificate

	paceHalvingsMax = 3 // below the share, for cosigners with fewer CPUs than the leader
)

// pacer holds the measurements for [Mirrors.Pace].
type pacer struct {
	mu sync.Mutex // guards the fields below

	periods []applyPeriod // the latest ones with proofs, oldest first

	uncertified []timedCheckpoint // oldest first; the state machine limits their number
	latency     time.Duration     // the usual time from a checkpoint to its certificate
	checkedAt   time.Time
	lateAt      time.Time     // when a certificate was last late
	lastWait    time.Duration // of the latest certificate's oldest checkpoint
	halvings    int           // of the share; see [pacer.noteWait]
}

// applyPeriod measures how fast this node applies the proofs of its own region.
type applyPeriod struct {
	began time.Time
	work  float64 // proofs; see workBytes
	took  time.Duration
}

type timedCheckpoint struct {
	size     int64
	sealedAt time.Time
}

// Pace returns how many entries per second this region should commit at most, or 0 if there is no limit. Every 4 KiB
// count as an extra entry.
//
// Every region replays the entries of all others. A certificate is late if this region writes faster than its cosigners
// replay, which this node's own mirrors cannot show. The pace is then how many of its entries a mirror replays with an
// equal share of the mirrors' cores. A cosigner does not mirror its own ledger, so it has one share left to catch up
// with. The pace rises again while certificates are on time.
//
// The share does not depend on what other regions write or claim.
func (ms *Mirrors) Pace() float64 {
	p := &ms.pacer
	p.mu.Lock()
	defer p.mu.Unlock()

	if time.Since(p.checkedAt) >= lateCheckInterval {
		p.checkedAt = time.Now()

		// Without a quorum, no pace would bring the certificate sooner.
		if p.isCertificateLate() && ms.isQuorumConnected() {
			p.lateAt = time.Now()
		}
	}

	onTimeFor := time.Since(p.lateAt)
	if onTimeFor >= paceDuration || len(p.periods) == 0 {
		p.halvings = 0
		return 0
	}

	// One mirror cannot use much more than one core.
	cores := min(1, ms.scheduler.cores/float64(len(ms.cfg.Regions)+1))
	share := max(paceMin, math.Ldexp(cores*p.replaySpeed(), -p.halvings))
	return share * math.Exp2(onTimeFor.Seconds()/paceDoubling.Seconds())
}

// isQuorumConnected reports whether this node is connected to enough regions for a certificate.
func (ms *Mirrors) isQuorumConnected() bool {
	connected := 1 // this region
	for _, region := range ms.cfg.Regions {
		if slices.ContainsFunc(ms.cfg.Peers(region), ms.cfg.Connected) {
			connected++
		}
	}
	return connected >= federation.Quorum(len(ms.cfg.Regions)+1)
}

// RecordOwnProofs tells [Mirrors.Pace] how long this node took to apply proofs of its own region, of this total size.
func (ms *Mirrors) RecordOwnProofs(proofs, bytes int, took time.Duration) {
	if took <= 0 {
		return // the clock is coarse or simulated
	}

	p := &ms.pacer
	p.mu.Lock()
	defer p.mu.Unlock()

	if len(p.periods) == 0 || time.Since(p.periods[len(p.periods)-1].began) >= speedPeriod {
		p.periods = append(p.periods, applyPeriod{began: time.Now()})
		p.periods = p.periods[max(0, len(p.periods)-speedPeriods):]
	}

	current := &p.periods[len(p.periods)-1]
	current.work += float64(proofs) + float64(bytes)/workBytes
	current.took += took
}

// RecordOwnCheckpoint tells [Mirrors.Pace] that this region has sealed its ledger at size.
func (ms *Mirrors) RecordOwnCheckpoint(size int64) {
	p := &ms.pacer
	p.mu.Lock()
	defer p.mu.Unlock()

	p.uncertified = append(p.uncertified, timedCheckpoint{size, time.Now()})
}

// RecordOwnCertificate tells [Mirrors.Pace] that this region's ledger is certified up to size.
func (ms *Mirrors) RecordOwnCertificate(size int64) {
	p := &ms.pacer
	p.mu.Lock()
	defer p.mu.Unlock()

	if len(p.uncertified) > 0 && p.uncertified[0].size <= size {
		p.noteWait(time.Since(p.uncertified[0].sealedAt))
	}

	for len(p.uncertified) > 0 && p.uncertified[0].size <= size {
		// The usual latency rises slowly, or a growing backlog would soon count as usual.
		p.latency = min(time.Since(p.uncertified[0].sealedAt), p.latency+latencyDrift)
		p.uncertified = p.uncertified[1:]
	}
}

// noteWait halves the share if a certificate has taken even longer than a very late one before it. The share follows
// from this node's CPUs, and a backlog that still grows shows that the cosigners have less. The caller must hold mu.
func (p *pacer) noteWait(wait time.Duration) {
	if p.lastWait > lateMax && wait > p.lastWait {
		p.halvings = min(p.halvings+1, paceHalvingsMax)
	}
	p.lastWait = wait
}

// isCertificateLate reports whether a checkpoint has waited too long for its certificate. The caller must hold mu.
func (p *pacer) isCertificateLate() bool {
	limit := min(2*p.latency+lateMargin, lateMax)
	return len(p.uncertified) > 0 && time.Since(p.uncertified[0].sealedAt) > limit
}

// replaySpeed returns how many of this region's entries one core replays per second. The caller must hold mu.
func (p *pacer) replaySpeed() (best float64) {
	for _, period := range p.periods {
		best = max(best, period.work/(replayFactor*period.took.Seconds()))
	}
	return best
}
