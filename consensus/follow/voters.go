package follow

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/periodic"
)

// Inside a region, only the voters are trusted. While they are down or busy, a replica may follow another node, which
// may leave out entries or add some that the region never committed. So the follower verifies the signatures of its
// entries, leaves it when a voter answers or when it lacks entries that the region is known to have, and remembers it
// until a voter has confirmed the ledger.

const (
	// voterProbeMin is the time until the follower tries the nearest voter while it follows another node. The time
	// doubles after each attempt, because a region may have many more read replicas than its voters can serve.
	voterProbeMin = 5 * time.Second
	voterProbeMax = 2 * time.Minute
)

func (f *Follower) isTrustedVoter(p peer.ID) bool {
	return !f.cfg.Foreign && slices.Contains(f.cfg.Voters(), p)
}

// followPreferringVoter follows a peer. If that is not a voter, it stops as soon as a voter answers, and returns the
// voter.
func (f *Follower) followPreferringVoter(ctx context.Context, p peer.ID) (voter peer.ID, err error) {
	if f.cfg.Foreign || f.isTrustedVoter(p) {
		return "", f.followPeer(ctx, p)
	}

	ctx, cancel := context.WithCancel(ctx)
	var probe periodic.Task
	failures := 0
	probe.Start(voterProbeMin, func() time.Duration {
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

// nearestVoter returns the first voter among the peers. Only that one is tried, because others may need a new
// connection each time.
func (f *Follower) nearestVoter() peer.ID {
	for _, p := range f.peers() {
		if f.isTrustedVoter(p) {
			return p
		}
	}
	return ""
}

func (f *Follower) isServing(ctx context.Context, p peer.ID) bool {
	fr, err := f.probePeer(ctx, p, f.Status().Size)
	return err == nil && fr.Kind != frameRefusal
}

// Suspects returns the non-voters that sent entries since a voter last confirmed the ledger. If the ledger turns out to
// be wrong, one of them has forged it.
func (f *Follower) Suspects() []peer.ID {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Sorted(maps.Keys(f.suspects))
}

// Expect tells the follower that the region has at least this many entries, according to a certificate or the leader. A
// peer that doesn't send them is left. It is safe for concurrent use.
func (f *Follower) Expect(size int64) {
	for {
		current := f.expectedSize.Load()
		if size <= current || f.expectedSize.CompareAndSwap(current, size) {
			return
		}
	}
}

// progressMark describes since when the replica has fewer entries than the region, and how many it had at the last
// check.
type progressMark struct {
	since time.Time // zero: it has all
	size  int64
}

// progressEntriesMin is how many entries a peer must send within staleAfter while the replica lacks some. A link of 250
// kbit/s is ten times faster.
const progressEntriesMin = 64

// checkProgress returns an error if the replica lacks entries that the region is known to have, and the current peer
// sends them too slowly.
func (f *Follower) checkProgress() error {
	expected := f.expectedSize.Load()
	switch {
	case f.pos.size >= expected:
		f.lagging = progressMark{}
	case f.lagging.since.IsZero():
		f.lagging = progressMark{time.Now(), f.pos.size}
	case time.Since(f.lagging.since) < staleAfter || len(f.peers()) == 1:
		// It is too early to judge, or there is no other peer.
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
