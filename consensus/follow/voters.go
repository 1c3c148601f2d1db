package follow

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/periodic"
)

// Inside a region, only the voters are trusted. While they are busy, a read replica may follow another read replica,
// which may omit entries or add some that the region never committed. So the follower verifies the signatures in that
// peer's entries, leaves it when a voter responds or when it withholds entries that the region is known to have, and
// remembers it as a suspect until a voter has confirmed the ledger. Without a connected voter, it follows no read
// replica: nothing could then expose a forged entry, and a recovery on this node would keep it.

const (
	// voterProbeMin is the delay before the follower probes the nearest voter while it follows a non-voter. The delay
	// doubles after each attempt, because a region may have many more read replicas than its voters can serve.
	voterProbeMin = 5 * time.Second
	voterProbeMax = 2 * time.Minute
)

// isTrustedVoter reports whether p is a voter of this node's own region. A follower of another region's ledger trusts
// no peer.
func (f *Follower) isTrustedVoter(p peer.ID) bool {
	return !f.cfg.Foreign && slices.Contains(f.cfg.Voters(), p)
}

// mayChooseReplica reports whether the next stream may be from a non-voter. A voter that has failed, is behind or has
// no leader is no reason for that: in a region without a quorum, nothing could expose a forged entry.
func (f *Follower) mayChooseReplica() bool {
	if f.cfg.Connected == nil {
		return true
	}
	return slices.ContainsFunc(f.cfg.Voters(), func(v peer.ID) bool {
		return f.cfg.Connected(v) && f.history.cannotServe(v)
	})
}

// checkMayContinue returns a fault if the next frame from p must not be applied, because the voters have changed since
// the stream was opened. wasVoter says whether p was a trusted voter then.
func (f *Follower) checkMayContinue(p peer.ID, wasVoter bool) error {
	switch {
	// A voter that was removed while it is being followed must not keep its exemption from signature checks.
	case wasVoter && !f.isTrustedVoter(p):
		return &peerFault{reason: reasonRefused, err: errors.New("the peer is no longer a voter")}
	case !wasVoter && f.cfg.Connected != nil && !slices.ContainsFunc(f.cfg.Voters(), f.cfg.Connected):
		return &peerFault{reason: reasonNetwork, err: errors.New("no voter is connected to confirm its entries")}
	default:
		return nil
	}
}

// followPreferringVoter follows p, like [Follower.followPeer]. If p is an untrusted read replica, it also probes the
// nearest voter in the background. As soon as that responds, it stops following and returns the voter, to be followed
// next.
func (f *Follower) followPreferringVoter(ctx context.Context, p peer.ID) (voter peer.ID, err error) {
	if f.cfg.Foreign || f.isTrustedVoter(p) {
		return "", f.followPeer(ctx, p)
	}

	ctx, cancel := context.WithCancel(ctx)
	var probe periodic.Task
	failures := 0
	probe.Start(voterProbeMin, func() time.Duration {
		// v equals p if p has become a voter since the stream was opened.
		if v := f.nearestVoter(); v != "" && (v == p || f.isServing(ctx, v)) {
			voter = v
			cancel()
			return periodic.Done
		}
		failures++
		pause := periodic.Backoff(voterProbeMin, voterProbeMax, failures+1)
		return pause/2 + periodic.Jitter(pause/2)
	})

	err = f.followPeer(ctx, p)
	cancel()
	probe.Stop()
	return voter, err
}

// nearestVoter returns the first voter among the peers, or "". Only that one is probed, because others may need a new
// connection each time.
func (f *Follower) nearestVoter() peer.ID {
	for _, p := range f.peers() {
		if f.isTrustedVoter(p) {
			return p
		}
	}
	return ""
}

// isServing probes p, and reports whether it would serve the entries after the replica's.
func (f *Follower) isServing(ctx context.Context, p peer.ID) bool {
	fr, err := f.probePeer(ctx, p, f.Status().Size)
	return err == nil && fr.Kind != frameRefusal
}

// Suspects returns the non-voters that have sent entries since a voter last confirmed the ledger. If the ledger turns
// out to be wrong, one of them has forged it.
func (f *Follower) Suspects() []peer.ID {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Sorted(maps.Keys(f.suspects))
}

// Expect tells the follower that the region has at least size entries, according to a certificate or the leader. The
// follower leaves a peer that withholds them. It is safe for concurrent use.
func (f *Follower) Expect(size int64) {
	for {
		current := f.expectedSize.Load()
		if size <= current || f.expectedSize.CompareAndSwap(current, size) {
			return
		}
	}
}

// progressMark records when a wait began, and the size of the ledger that it applies to.
type progressMark struct {
	since time.Time // zero if there is no wait
	size  int64
}

// progressEntriesMin is how many entries a peer must send in each staleAfter while the replica is behind. A link of 250
// kbit/s is ten times faster.
const progressEntriesMin = 64

// checkProgress detects a peer that withholds entries. While the replica is behind the size from [Follower.Expect], it
// measures the progress in windows of staleAfter. It returns a fault if a window brought fewer than progressEntriesMin
// entries, and there is another peer to try.
func (f *Follower) checkProgress() error {
	expected := f.expectedSize.Load()
	switch {
	case f.pos.size >= expected:
		f.lagging = progressMark{}
	case f.lagging.since.IsZero():
		f.lagging = progressMark{time.Now(), f.pos.size}
	case time.Since(f.lagging.since) < staleAfter || len(f.peers()) == 1:
		// The window is still open, or there is no other peer.
	case f.pos.size-f.lagging.size < progressEntriesMin:
		return &peerFault{
			reason: reasonStale,
			err: fmt.Errorf("the peer is withholding its region's entries: it has %d entries but sent only %d in %v",
				expected, f.pos.size-f.lagging.size, staleAfter),
		}
	default:
		f.lagging = progressMark{time.Now(), f.pos.size}
	}

	return nil
}
