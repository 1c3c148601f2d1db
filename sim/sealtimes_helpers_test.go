package sim

import (
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/world"
)

// A commit counts as a round trip to the nearest majority of the region's own voters.
const (
	commitTrip   = 2 * world.LatencyNear
	latencyBound = 1.3
)

// sealTimes measures the time from each seal, when the first voter of the region applies it, to its certificate in that
// region.
type sealTimes struct {
	mu     sync.Mutex
	sealed map[string]map[int64]time.Time // by region and ledger size; zero once certified
	took   map[string][]time.Duration     // by region
}

func newSealTimes() *sealTimes {
	return &sealTimes{sealed: map[string]map[int64]time.Time{}, took: map[string][]time.Duration{}}
}

func (s *sealTimes) observe(n *world.Node, res *fsm.Result, l *attest.NewCertificate) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if res != nil && res.Checkpoint != nil {
		if s.sealed[n.Region] == nil {
			s.sealed[n.Region] = map[int64]time.Time{}
		}
		if _, ok := s.sealed[n.Region][res.Checkpoint.Size]; !ok {
			s.sealed[n.Region][res.Checkpoint.Size] = time.Now()
		}
	}

	if l == nil || l.Origin != n.Region {
		return
	}
	if at, ok := s.sealed[n.Region][l.Size]; ok && !at.IsZero() {
		s.took[n.Region] = append(s.took[n.Region], time.Since(at)+commitTrip) // includes the commit of the seal
		s.sealed[n.Region][l.Size] = time.Time{}
	}
}

// quorumFloor returns the round trip from a place to the one that completes the quorum, plus two commits.
func quorumFloor(own string, places []string, oneWay func(from, to string) time.Duration) time.Duration {
	var trips []time.Duration
	for _, p := range places {
		if p != own {
			trips = append(trips, 2*oneWay(own, p))
		}
	}
	slices.Sort(trips)
	return trips[federation.Quorum(len(places))-2] + 2*commitTrip
}
