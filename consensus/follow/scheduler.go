package follow

import (
	"math"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// Another region chooses how much work it causes, and how long each step takes. So its mirror and its requests run in
// turns. A turn goes to the region with the lowest load, which is the number of cores that it has recently kept busy.
// An honest region therefore goes before one that costs more.
//
// A turn holds no lock. The load of a region grows during its turn, so the others pass a step that does not end. That
// step continues beside them, and Go's scheduler shares the core.
const (
	turnTime   = 5 * time.Millisecond   // after that, a turn ends at the next call of yield
	loadWindow = 250 * time.Millisecond // time constant of the moving average
	// loadMargin is how much lower a region's load must be to pass a running turn. Between equal regions, that takes
	// about 50 ms. Without a margin, all costly regions would run at once, and delay this node's own work.
	loadMargin = 0.2
)

// scheduler shares half of the processors among the other regions. It is safe for concurrent use.
type scheduler struct {
	turnsMax int // concurrent turns, except for those that were passed

	mu        sync.Mutex // guards the fields below, and every cpuShare
	shares    map[string]*cpuShare
	turnEnded chan struct{} // closed and replaced at the end of each turn
}

// cpuShare is the account of one region in a [scheduler].
type cpuShare struct {
	scheduler     *scheduler
	snapshotParts *rate.Limiter // sent to the region

	running, waiting int // turns
	turnBeganAt      time.Time
	updatedAt        time.Time // of load
	load             float64
}

func newScheduler(processors int) *scheduler {
	return &scheduler{
		turnsMax:  max(1, processors/2),
		shares:    map[string]*cpuShare{},
		turnEnded: make(chan struct{}),
	}
}

// shareOf returns the account of a region, and creates it if necessary.
func (s *scheduler) shareOf(region string) *cpuShare {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.shares[region] == nil {
		s.shares[region] = &cpuShare{scheduler: s, snapshotParts: rate.NewLimiter(snapshotPartsPerSecond, 1)}
	}
	return s.shares[region]
}

// run calls work when the scheduler gives this share the CPU. Calls must not be nested. A nil share, which is for this
// node's own region, never waits.
func (c *cpuShare) run(work func() error) error {
	if c != nil {
		c.beginTurn()
		defer c.endTurn()
	}
	return work()
}

// yield waits for the next turn if the current one is used up. The work of [cpuShare.run] calls it between its steps.
func (c *cpuShare) yield() {
	if c == nil {
		return
	}

	c.scheduler.mu.Lock()
	isUsedUp := time.Since(c.turnBeganAt) >= turnTime
	c.scheduler.mu.Unlock()

	if isUsedUp {
		c.endTurn()
		c.beginTurn()
	}
}

// awaitOutsideTurn gives up the current turn while wait blocks, and then waits for the next one.
func (c *cpuShare) awaitOutsideTurn(wait func()) {
	if c != nil {
		c.endTurn()
		defer c.beginTurn()
	}
	wait()
}

func (c *cpuShare) beginTurn() {
	s := c.scheduler
	s.mu.Lock()
	defer s.mu.Unlock()

	c.waiting++
	for c.countTurnsAhead() >= s.turnsMax {
		turnEnded := s.turnEnded
		s.mu.Unlock()
		select {
		case <-turnEnded:
		case <-time.After(turnTime): // the loads also change while no turn ends
		}
		s.mu.Lock()
	}

	c.waiting--
	c.running++
	c.turnBeganAt = time.Now()
}

func (c *cpuShare) endTurn() {
	s := c.scheduler
	s.mu.Lock()
	defer s.mu.Unlock()

	c.updateLoad(time.Now())
	c.running--

	close(s.turnEnded)
	s.turnEnded = make(chan struct{})
}

// countTurnsAhead returns how many running and waiting turns go before the next one of c. The caller must hold mu.
func (c *cpuShare) countTurnsAhead() (ahead int) {
	now := time.Now()
	c.updateLoad(now)

	for _, other := range c.scheduler.shares {
		if other.running+other.waiting == 0 {
			continue
		}

		other.updateLoad(now)
		if other.load < c.load+loadMargin {
			ahead += other.running
		}
		if other.load < c.load {
			ahead += other.waiting
		}
	}
	return ahead
}

// updateLoad charges the running turns for the time since the last call. The caller must hold mu.
func (c *cpuShare) updateLoad(now time.Time) {
	elapsed := now.Sub(c.updatedAt)
	kept := math.Exp(-elapsed.Seconds() / loadWindow.Seconds())

	c.load = kept*c.load + (1-kept)*float64(c.running)
	c.updatedAt = now
}
