package region

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/internal/periodic"
)

// Every commit waits for the leader's disk, but only for the faster half of the followers' disks. So a leader with a
// slow disk transfers leadership. All voters write the same entries, so their write times are comparable.
const (
	slowWriteThreshold = 250 * time.Millisecond
	// The next leader must be this many times faster, so that leadership does not move while all disks are slow.
	speedupMin = 4

	writesToStepDown = 4                // a pending entry, the new term, and two for its vote
	writeSamples     = 5                // so that one or two slow writes do not move the median
	writeTimesTTL    = 10 * time.Minute // after that, an idle disk may have recovered
)

// writeTimes records how long the latest appends to Raft's log took. It is safe for concurrent use.
type writeTimes struct {
	mu          sync.Mutex
	samples     [writeSamples]time.Duration
	count       int
	lastWriteAt time.Time
}

// add records a write that began at start and has just ended.
func (w *writeTimes) add(start time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.lastWriteAt = time.Now()
	w.samples[w.count%writeSamples] = w.lastWriteAt.Sub(start)
	w.count++
}

// median returns the median duration of the latest writes, or 0 if there was none within writeTimesTTL.
func (w *writeTimes) median() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()

	if time.Since(w.lastWriteAt) > writeTimesTTL {
		return 0
	}
	sorted := w.samples
	slices.Sort(sorted[:])
	return sorted[writeSamples/2]
}

// recordWrite records an append to Raft's log that began at start and has just been synced.
func (r *Region) recordWrite(start time.Time) {
	r.writeTimes.add(start)
	r.cfg.Hooks.LogSynced(time.Since(start))
}

// transferIfDiskSlow transfers leadership if this leader's disk is slow and another voter's is much faster. It tries at
// most once per diskTransferInterval.
func (r *Region) transferIfDiskSlow(ctx context.Context) {
	ownWriteTime := r.writeTimes.median()
	if ownWriteTime < slowWriteThreshold || time.Since(r.diskSpace.transferTriedAt) < diskTransferInterval {
		return
	}
	defer func() { r.diskSpace.transferTriedAt = time.Now() }()

	to, found := r.findFasterVoter(ctx, ownWriteTime)
	if !found {
		return
	}

	// Hold new proofs back, so that the target has all entries when it requests votes.
	r.proposalGate.hold()
	r.cfg.Logger.Warn("the disk is slow: transferring leadership", "write", ownWriteTime, "peer", string(to))
	err := r.awaitBarrier()
	if err == nil {
		err = r.sendTimeoutNow(to)
	}

	// Stepping down takes a few slow writes. It ends ctx, so an interrupted sleep means that this node no longer leads.
	if err == nil && periodic.Sleep(ctx, r.cfg.ElectionTimeout+writesToStepDown*ownWriteTime) != nil {
		return
	}
	if r.IsLeader() {
		r.cfg.Logger.Warn("failed to transfer leadership", "error", err)
		r.proposalGate.open()
	}
}

// sendTimeoutNow tells a voter to start an election, which is the last step of Raft's own leadership transfer. That
// transfer would first wait for this slow disk, and gives up after one election timeout. An election is safe at any
// time.
func (r *Region) sendTimeoutNow(to raft.ServerID) error {
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(r.id), Addr: []byte(r.id)}
	request := &raft.TimeoutNowRequest{RPCHeader: header}
	return r.transport.TimeoutNow(to, raft.ServerAddress(to), request, new(raft.TimeoutNowResponse))
}

// findFasterVoter returns a voter whose disk is at least speedupMin times faster than this one, and that is fit to
// lead: it has enough space and a correct clock, and is nearly up to date.
func (r *Region) findFasterVoter(ctx context.Context, ownWriteTime time.Duration) (_ raft.ServerID, found bool) {
	for _, id := range r.otherVoters() {
		peer, err := r.queryPeer(ctx, id, diskQueryTimeout)
		if err != nil || peer.DiskLow || speedupMin*peer.WriteTime > ownWriteTime {
			continue
		}

		// A voter with a skewed clock would transfer leadership back.
		clockIsRight := time.UnixMilli(peer.ClockMillis).Sub(r.cfg.WallClock()).Abs() <= ClockOffMax
		isUpToDate := r.Acknowledged(id)+maxAppendEntries >= r.replica.appliedIndex.Load()
		if clockIsRight && isUpToDate {
			return id, true
		}
	}
	return "", false
}
