package submit

import (
	"errors"
	"time"

	"github.com/bizra/bizra/consensus/region"
)

// The pace is backpressure that keeps this region from outrunning other regions' mirrors of it (docs/architecture.md,
// "Overload"). While [Config.Pace] sets a limit, the leader pauses between Raft entries, and admits only what it can
// commit soon.
const (
	pacedQueueTime = 2 * time.Second // admit only as many proofs as can be committed in this time
	pacedBurst     = time.Second     // a region that was idle may use this much time at once
	pacedPauseMax  = 5 * time.Second // so that proofs which were admitted before the limit do not stall the region
)

var errPaced = errors.New("the region is throttling proofs while other regions catch up with its ledger")

// currentPace returns the pace: the total [proofCost], roughly the number of proofs, that this node may commit per
// second, or 0 if there is no limit. Only the leader has one, as backpressure after a late certificate.
func (q *Queue) currentPace() float64 {
	if q.cfg.Pace == nil || !q.isLeader() {
		return 0
	}
	return q.cfg.Pace()
}

// checkPace returns an overload error if the admitted proofs already take too long to commit at pace, the leader's
// limit in proofs per second, or if the sender s has used its fraction of that time. A pace of 0 is no limit. The size
// of the new submission does not count, or a large one would never be admitted. The caller must hold mu.
func (q *Queue) checkPace(s *source, proofs int, pace float64) error {
	if pace == 0 {
		return nil
	}

	// One large submission can use the whole capacity. That must not lock out an operator's single proof.
	if s.proofs == 0 && proofs == 1 {
		return nil
	}

	capacity := pace * pacedQueueTime.Seconds()
	queued := float64(q.admittedProofs + q.admittedBytes/bytesPerCostUnit)
	queuedBySource := float64(s.proofs + s.bytes/bytesPerCostUnit)
	if queued < capacity && queuedBySource < capacity/sourceShare {
		return nil
	}
	return &region.OverloadedError{Cause: errPaced, RetryAfter: overloadedRetryAfter}
}

// chargePace enforces pace, the leader's limit in proofs per second, or 0 for none: it delays the next Raft entry by
// the time that p takes at that rate. The limit lets regions keep up with replaying each other's ledgers, so it is
// called only for a proof that became a new ledger entry. Other proofs are free, because no other region replays them,
// and anybody could use up the pace by sending them. The caller must hold mu.
func (q *Queue) chargePace(p proofRef, pace float64) {
	if pace == 0 {
		return
	}

	now := time.Now()
	seconds := proofCost(p.sub.envelopes[p.index].Canonical()) / pace
	// A pausedUntil in the past is credit for idle time, of which at most pacedBurst counts.
	pause := max(q.pausedUntil.Sub(now), -pacedBurst) + time.Duration(seconds*float64(time.Second))
	q.pausedUntil = now.Add(min(pause, pacedPauseMax))
}

// awaitPace waits until the leader's commit rate limit allows the next Raft entry, or the queue is closed.
func (q *Queue) awaitPace() {
	q.mu.Lock()
	pause := time.Until(q.pausedUntil)
	q.mu.Unlock()

	if pause > 0 {
		q.sleep(q.ctx, pause)
	}
}
