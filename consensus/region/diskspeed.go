package region

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/internal/periodic"
)

// Each proof waits for the leader's disk, but only for the faster half of the others. So a leader with a slow disk
// transfers leadership. All voters write the same entries, so their times can be compared.
const (
	slowWriteThreshold = 250 * time.Millisecond
	// The next leader must be this many times faster. Leadership then stays put while all disks are slow.
	speedupMin = 4

	writesToStepDown = 4                // a pending entry, the new term, and two for its vote
	writeSamples     = 5                // so that one or two slow writes mean nothing
	writeTimesTTL    = 10 * time.Minute // after that, an idle disk may have recovered
)

// writeTimes remembers how long the last appends to Raft's log took. It is safe for concurrent use.
type writeTimes struct {
	mu          sync.Mutex
	samples     [writeSamples]time.Duration
	count       int
	lastWriteAt time.Time
}

// add records a write that has just ended.
func (w *writeTimes) add(start time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.lastWriteAt = time.Now()
	w.samples[w.count%writeSamples] = w.lastWriteAt.Sub(start)
	w.count++
}

// median returns the median of the recent writes, or 0 if there were none.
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

// transferIfDiskSlow transfers leadership if this leader's disk is slow, and that of another voter is much faster.
func (r *Region) transferIfDiskSlow(ctx context.Context) {
	ownWriteTime := r.writeTimes.median()
	if ownWriteTime < slowWriteThreshold || time.Since(r.diskSpace.queriedAt) < diskTransferInterval {
		return
	}
	defer func() { r.diskSpace.queriedAt = time.Now() }()

	to, found := r.findFasterVoter(ctx, ownWriteTime)
	if !found {
		return
	}

	// Hold new proofs back, so that the other voter has all entries when it asks for votes.
	r.gate.hold()
	r.cfg.Logger.Warn("the disk is slow: transferring leadership", "write", ownWriteTime, "peer", string(to))
	err := r.awaitBarrier()
	if err == nil {
		err = r.sendTimeoutNow(to)
	}

	// This voter needs a few writes to step down, which ends ctx.
	if err == nil && periodic.Sleep(ctx, r.cfg.ElectionTimeout+writesToStepDown*ownWriteTime) != nil {
		return
	}
	if r.IsLeader() {
		r.cfg.Logger.Warn("failed to transfer leadership", "error", err)
		r.gate.open()
	}
}

// sendTimeoutNow tells a voter to start an election, which is the last step of Raft's own transfer. That transfer would
// first wait for this disk, and gives up after one election timeout. An election is safe at any time.
func (r *Region) sendTimeoutNow(to raft.ServerID) error {
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(r.id), Addr: []byte(r.id)}
	request := &raft.TimeoutNowRequest{RPCHeader: header}
	return r.transport.TimeoutNow(to, raft.ServerAddress(to), request, new(raft.TimeoutNowResponse))
}

// findFasterVoter returns a voter with a much faster disk that is fit to lead.
func (r *Region) findFasterVoter(ctx context.Context, ownWriteTime time.Duration) (_ raft.ServerID, found bool) {
	for _, id := range r.otherVoters() {
		peer, err := r.queryPeer(ctx, id, diskQueryTimeout)
		if err != nil || peer.DiskLow || speedupMin*peer.WriteTime > ownWriteTime {
			continue
		}

		// A voter with a wrong clock would give leadership back.
		clockIsRight := time.UnixMilli(peer.ClockMillis).Sub(r.cfg.Wall()).Abs() <= ClockOffMax
		isUpToDate := r.Acknowledged(id)+maxAppendEntries >= r.replica.appliedIndex.Load()
		if clockIsRight && isUpToDate {
			return id, true
		}
	}
	return "", false
}
