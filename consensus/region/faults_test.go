package region

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

// TestRegion_SurvivesRandomFaults runs a region of five with crashes, cuts (also in one direction), leadership transfers and resets,
// while clients propose and read. No acknowledged proof may be lost or applied twice. All replicas must end with the
// same ledger. A read must return everything that was acknowledged before it.
//
// RAPID_SEED repeats a run. With virtual time, most of it is the same, but not all.
func TestRegion_SurvivesRandomFaults(t *testing.T) {
	check.E2E(t)

	first := check.Seed(t)
	for _, seed := range []uint64{first, first + 1} {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runRandomFaults(t, seed) })
		})
	}
}

// faultStats collects what the clients of [runRandomFaults] have observed, and counts the injected faults.
type faultStats struct {
	mu                                                sync.Mutex
	acked                                             map[string]bool
	recent                                            []string // the latest of them
	notCommitted                                      []string // certainly not committed
	unknownOutcomes, reads, readsRefused, transferred int
	crashes, cuts                                     int
	stop                                              bool
}

func (s *faultStats) isStopped() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stop
}

func runRandomFaults(t *testing.T, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 1))
	c := newCluster(t, 5, func(id raft.ServerID, cfg *Config) {
		withSmallSnapshots(id, cfg)
		cfg.SnapshotEntries = 60
		cfg.TrailingEntries = 20
	})

	for _, n := range c.nodes {
		n.log.appendDelayMax = 4 * time.Millisecond
	}

	c.start()
	c.awaitLeader(10 * time.Second)
	stats := &faultStats{acked: make(map[string]bool)}
	var clients sync.WaitGroup
	for i := range 8 {
		clients.Add(1)
		go func() { defer clients.Done(); c.runClient(i, stats) }()
	}

	for round := range 30 {
		<-time.After(time.Duration(rng.IntN(1500)) * time.Millisecond)
		switch round % 10 { // in addition to the random faults
		case 4:
			c.healAndRestart()
			c.net.isolate(c.awaitLeader(15*time.Second).id, c.ids, true)
			stats.cuts++
		case 9:
			c.healAndRestart()
			c.crash(c.awaitLeader(15 * time.Second))
			stats.crashes++
		default:
			c.injectFault(rng, stats)
		}
	}

	c.healAndRestart()
	c.awaitLeader(15 * time.Second)
	stats.mu.Lock()
	stats.stop = true
	stats.mu.Unlock()
	clients.Wait()
	c.awaitLeader(15 * time.Second)
	entries := c.awaitConvergence(30 * time.Second)
	has := make(map[string]bool, len(entries))
	for _, e := range entries {
		has[e] = true
	}

	for a := range stats.acked {
		if !has[a] {
			t.Errorf("acknowledged and lost: %q", a)
		}
	}

	for _, r := range stats.notCommitted {
		if has[r] {
			t.Errorf("refused for certain and yet committed: %q", r)
		}
	}

	terms, lost := 0, 0
	for _, n := range c.nodes {
		lost += n.log.lostAppends
		terms += n.termsLed()
		if n.current().Failed() != nil {
			t.Errorf("%s stopped: %v", n.id, n.current().Failed())
		}
	}

	t.Logf("%d acknowledged, %d refused, %d unknown, %d reads, %d refused; %d crashes that lost %d writes, %d cuts, %d transfers, %d terms of leaders",
		len(stats.acked), len(stats.notCommitted), stats.unknownOutcomes, stats.reads, stats.readsRefused, stats.crashes, lost, stats.cuts, stats.transferred, terms)
	if len(stats.acked) < 500 || stats.reads < 300 || terms < 4 || stats.crashes < 3 || stats.cuts < 3 {
		t.Error("that was too little: the test does not test")
	}
	c.stop()
}

// healAndRestart ends all faults.
func (c *cluster) healAndRestart() {
	c.net.heal()
	for _, id := range c.ids {
		if c.nodes[id].current() == nil {
			c.restart(c.nodes[id])
		}
	}
}

// injectFault causes one fault. At most two of the five nodes are down at the same time.
func (c *cluster) injectFault(rng *rand.Rand, stats *faultStats) {
	n := c.nodes[c.ids[rng.IntN(len(c.ids))]]
	other := c.nodes[c.ids[rng.IntN(len(c.ids))]]
	down := 0
	for _, id := range c.ids {
		if c.nodes[id].current() == nil {
			down++
		}
	}

	c.net.mu.Lock()
	c.net.resets = rng.IntN(2) == 0
	c.net.mu.Unlock()
	switch rng.IntN(8) {
	case 0, 1:
		if n.current() == nil {
			c.restart(n)
		} else if down < 2 {
			c.crash(n)
			stats.crashes++
		}
	case 2:
		if l := c.believedLeader(); l != nil && down < 2 {
			c.crash(l)
			stats.crashes++
		}
	case 3:
		if n.current() != nil {
			c.net.isolate(n.id, c.ids, true)
			stats.cuts++
		}
	case 4, 5:
		if n != other {
			c.net.setCut(n.id, other.id, true)
			stats.cuts++
		}
	case 6:
		if l := c.believedLeader(); l != nil && l.current().LeadershipTransfer(c.t.Context(), "") == nil {
			stats.transferred++
		}
	default:
		c.net.heal()
		for _, id := range c.ids {
			if c.nodes[id].current() == nil {
				c.net.isolate(id, c.ids, true)
			}
		}
	}
}

// believedLeader returns a node that believes that it is the leader, or nil.
func (c *cluster) believedLeader() *node {
	for _, id := range c.ids {
		if r := c.nodes[id].current(); r != nil && r.IsLeader() {
			return c.nodes[id]
		}
	}
	return nil
}

// runClient proposes and reads until it is stopped. It uses any node that claims to be the leader.
func (c *cluster) runClient(number int, stats *faultStats) {
	for i := 0; !stats.isStopped(); i++ {
		<-time.After(20 * time.Millisecond)
		for _, id := range c.ids {
			n := c.nodes[id]
			r := n.current()
			if r == nil || !r.IsLeader() {
				continue
			}

			proof := fmt.Sprintf("client %d proof %d at %s", number, i, id)
			err := n.proposeTo(r, 2*time.Second, proof)
			stats.mu.Lock()
			switch {
			case err == nil:
				stats.acked[proof] = true
				stats.recent = append(stats.recent[max(0, len(stats.recent)-200):], proof)
			case errors.Is(err, ErrNotCommitted):
				stats.notCommitted = append(stats.notCommitted, proof)
			case errors.Is(err, ErrUnknownOutcome):
				stats.unknownOutcomes++
			default:
				c.t.Errorf("an error of neither kind: %v", err)
			}
			stats.mu.Unlock()
			c.checkRead(r, stats)
		}
	}
}

// checkRead checks that a read returns everything that was acknowledged before it.
func (c *cluster) checkRead(r *Region, stats *faultStats) {
	stats.mu.Lock()
	before := slices.Clone(stats.recent)
	stats.mu.Unlock()
	var missed []string
	err := r.Read(c.t.Context(), func(s StateMachine) error {
		missed = s.(*fakeState).missingProofs(before)
		return nil
	})
	stats.mu.Lock()
	defer stats.mu.Unlock()

	if err != nil {
		stats.readsRefused++
		return
	}

	stats.reads++
	if len(missed) > 0 {
		c.t.Errorf("a read at %s misses %q", r.ID(), missed)
	}
}
