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
	// seekFirst is the time until the follower tries the nearest voter while it follows another node. The time doubles
	// after each attempt, because a region may have many more read replicas than its voters can serve.
	seekFirst = 5 * time.Second
	seekMax   = 2 * time.Minute
)

func (f *Follower) votes(p peer.ID) bool {
	return !f.cfg.Foreign && slices.Contains(f.cfg.Voters(), p)
}

// followOrReturn follows a peer. If that is not a voter, it stops as soon as a voter answers, and returns the voter.
func (f *Follower) followOrReturn(ctx context.Context, p peer.ID) (voter peer.ID, err error) {
	if f.cfg.Foreign || f.votes(p) {
		return "", f.follow(ctx, p)
	}

	ctx, leave := context.WithCancel(ctx)
	var seek periodic.Task
	failures := 0
	seek.Start(seekFirst, func() time.Duration {
		if v := f.nearestVoter(); v != "" && (v == p || f.answers(ctx, v)) {
			voter = v
			leave()
			return periodic.Done
		}
		failures++
		pause := periodic.Backoff(seekFirst, seekMax, failures+1)
		return pause/2 + periodic.Jitter(pause/2)
	})

	err = f.follow(ctx, p)
	leave()
	seek.Stop()
	return voter, err
}

// nearestVoter returns the first voter among the peers. Only that one is tried, because others may need a new
// connection each time.
func (f *Follower) nearestVoter() peer.ID {
	for _, p := range f.peers() {
		if f.votes(p) {
			return p
		}
	}
	return ""
}

func (f *Follower) answers(ctx context.Context, p peer.ID) bool {
	fr, err := f.ask(ctx, p, f.Status().Size)
	return err == nil && fr.Kind != frameRefusal
}

// Suspects returns the non-voters that sent entries since a voter last confirmed the ledger. If the ledger turns out to
// be wrong, one of them has forged it.
func (f *Follower) Suspects() []peer.ID {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Sorted(maps.Keys(f.sources))
}

// Expect tells the follower that the region has at least this many entries, according to a certificate or the leader. A
// peer that doesn't send them is left. It is safe for concurrent use.
func (f *Follower) Expect(size int64) {
	for {
		was := f.expected.Load()
		if size <= was || f.expected.CompareAndSwap(was, size) {
			return
		}
	}
}

// lack describes since when the replica has fewer entries than the region, and how many it had at the last check.
type lack struct {
	since time.Time // zero: it has all
	size  int64
}

// leastGain is how many entries a peer must send within staleAfter while the replica lacks some. A link of 250 kbit/s
// is ten times faster.
const leastGain = 64

// checkExpected returns an error if the replica lacks entries that the region is known to have, and the current peer
// sends them too slowly.
func (f *Follower) checkExpected() error {
	expected := f.expected.Load()
	switch {
	case f.at.size >= expected:
		f.lacking = lack{}
	case f.lacking.since.IsZero():
		f.lacking = lack{time.Now(), f.at.size}
	case time.Since(f.lacking.since) < staleAfter || len(f.peers()) == 1:
		// It is too early to judge, or there is no other peer.
	case f.at.size-f.lacking.size < leastGain:
		return &fault{
			reason: leftStale,
			err: fmt.Errorf("the peer is withholding its region's entries: it has %d entries but sent only %d in %v",
				expected, f.at.size-f.lacking.size, staleAfter),
		}
	default:
		f.lacking = lack{time.Now(), f.at.size}
	}

	return nil
}
