package attest_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/test/kit/check"
)

// randomWorld drives a world with random events: first a phase with faults, then one in which the network heals.
type randomWorld struct {
	*world
	rng         *rand.Rand
	byzantine   []string // the first equivocates as an origin; all cosign whatever they see
	forks       int
	partitioned bool // each node sees only the fork that it follows, and no certificate or evidence
}

func newRandomWorld(t *testing.T, seed uint64, regions, voters int, byzantine ...string) *randomWorld {
	t.Helper()
	c := &randomWorld{world: newWorld(t, regions, voters), rng: rand.New(rand.NewPCG(seed, 1)), byzantine: byzantine}
	c.colluders = byzantine
	return c
}

func (c *randomWorld) randomNode() *node {
	all := c.allNodes()
	return all[c.rng.IntN(len(all))]
}

func (c *randomWorld) randomRegion() *testRegion {
	return c.regions[c.regionNames()[c.rng.IntN(len(c.regionNames()))]]
}

// runFaults takes random steps, including lost and replayed messages, crashes, leader changes and equivocation.
func (c *randomWorld) runFaults(steps int) {
	c.t.Helper()
	for range steps {
		switch roll := c.rng.IntN(100); {
		case roll < 12:
			c.growAndSeal(c.randomRegion())
		case roll < 22:
			c.equivocate(c.regions[c.byzantine[0]])
		case roll < 42:
			c.deliver(func(p packet) bool { return c.rng.IntN(3) > 0 && !c.isPartitionedAway(p) })
		case roll < 48:
			c.inFlight = slices.DeleteFunc(c.inFlight, func(packet) bool { return c.rng.IntN(3) == 0 && !c.partitioned })
		case roll < 66:
			c.randomNode().syncMirror(c.regionNames()[c.rng.IntN(len(c.regionNames()))])
		case roll < 80:
			c.commitOrDropProposals(c.randomRegion())
		case roll < 86 && !c.partitioned:
			c.crashOrStart(c.randomNode())
		case roll < 90:
			if n := c.randomNode(); n.isUp() {
				c.elect(n)
				c.stats["leader change"]++
			}
		case roll < 94:
			if a, b := c.randomNode(), c.randomNode(); a.region != b.region && !c.partitioned {
				a.step(attest.Awaited{Size: a.state.Size()})
				c.exchange(a, b)
			}
		case roll < 96 && len(c.sent) > 0 && !c.partitioned:
			c.randomNode().step(attest.Received{Data: c.sent[c.rng.IntN(len(c.sent))].data})
		default:
			c.tick(int64(c.rng.IntN(4000)))
		}
	}
}

func (c *randomWorld) growAndSeal(z *testRegion) {
	if z.leader < 0 {
		return
	}
	z.appendEntries(c.world, 1+c.rng.IntN(3))
	z.log = append(z.log, fsm.EncodeSeal())
	c.applySome(z)
}

// applySome makes some voters apply the log. They are always a majority, as Raft requires for a commit.
func (c *randomWorld) applySome(z *testRegion) {
	up := slices.DeleteFunc(slices.Clone(z.nodes), func(n *node) bool { return !n.isUp() })
	c.rng.Shuffle(len(up), func(i, j int) { up[i], up[j] = up[j], up[i] })
	for i, n := range up {
		if i <= len(z.nodes)/2 || c.rng.IntN(2) == 0 {
			n.apply()
		}
	}
	for _, n := range up {
		n.reportAgreedCheckpoints()
	}
}

func (c *randomWorld) commitOrDropProposals(z *testRegion) {
	if c.rng.IntN(4) == 0 && !c.partitioned {
		z.proposed = nil
		return
	}
	z.commit()
	c.applySome(z)
}

// isPartitionedAway reports whether the partition withholds a message. Byzantine regions that want two certificates
// hide the messages about one fork from the followers of the other.
func (c *randomWorld) isPartitionedAway(p packet) bool {
	s, err := c.openCached(p.data, c.fed.Document)
	c.mustSucceed(err)
	z := c.regions[c.byzantine[0]]
	if !c.partitioned || s.Origin != z.name || p.to[:1] == z.name {
		return false
	}
	if s.Kind != attest.KindCheckpoint {
		return true
	}

	mirror := c.nodes[p.to].mirrors[z.name]
	if mirror == nil {
		return true
	}

	src := z.servedLedger(c.world, mirror.fork)
	return src == nil || src.root(c.world, s.Checkpoint.Size) != s.Checkpoint.Root
}

// crashOrStart leaves a majority of each region up, so that its Raft can go on.
func (c *randomWorld) crashOrStart(n *node) {
	if !n.isUp() {
		n.start()
		return
	}

	down := 0
	for _, o := range n.region.nodes {
		if !o.isUp() {
			down++
		}
	}

	if 2*(down+1) < len(n.region.nodes) || len(n.region.nodes) == 1 {
		n.crash()
		c.stats["crash"]++
	}
}

// equivocate creates or extends a fork of a ledger, and serves it to some nodes.
func (c *randomWorld) equivocate(z *testRegion) {
	if c.rng.IntN(2) == 0 && len(z.forks) < map[bool]int{false: 3, true: 1}[c.partitioned] {
		src := z.servedLedger(c.world, "")
		if src == nil || len(src.entries) < 2 {
			return
		}
		c.forks++
		c.createFork(z, fmt.Sprint("x", c.forks), 1+c.rng.Int64N(int64(len(src.entries)-1)))
		return
	}
	for name := range z.forks {
		if c.rng.IntN(2) > 0 && len(z.forks) > 1 {
			continue
		}

		c.growFork(z, name, 1+c.rng.IntN(3))
		cp := c.sealFork(z, name).Checkpoint()
		if !c.partitioned && c.rng.IntN(2) == 0 {
			cp.State[0]++ // no replay produces this state
		}

		c.publishCheckpoint(z, cp)
		if n := c.randomNode(); n.region != z && n.isUp() && !(c.partitioned && n.id != "b-1") && (n.mirrors[z.name] == nil || n.mirrors[z.name].fork != name) {
			n.followFork(z, name)
		}
		return
	}
}

// heal ends all faults. Nodes that follow a fork keep following it.
func (c *randomWorld) heal() {
	c.t.Helper()
	for _, n := range c.allNodes() {
		if !n.isUp() {
			n.start()
		}
	}

	for _, name := range c.regionNames() {
		z := c.regions[name]
		if z.leader < 0 {
			c.elect(z.nodes[c.rng.IntN(len(z.nodes))])
		}
		z.appendEntries(c.world, 1)
		z.log = append(z.log, fsm.EncodeSeal())
	}

	for range 40 {
		for _, name := range c.regionNames() {
			z := c.regions[name]
			z.commit()
			z.applyAll()
		}

		for _, n := range c.allNodes() {
			for _, origin := range c.regionNames() {
				if origin != n.region.name {
					n.syncMirror(origin)
				}
			}
		}

		c.deliver(func(packet) bool { return true })
		c.tick(1000)
		c.runExchanges()
	}
}

// conflictingCosignatures returns the pairs of contradicting bodies that one honest region has cosigned.
func (c *randomWorld) conflictingCosignatures() (found []string) {
	c.t.Helper()
	byRegion := map[string][]*checkpoint.Checkpoint{}
	for body, lines := range c.cosignatures {
		at, err := checkpoint.ParseBody([]byte(body))
		c.mustSucceed(err)
		for region := range lines {
			if slices.Contains(c.byzantine, region) {
				continue
			}
			for _, other := range byRegion[region] {
				if other.OriginLine == at.OriginLine && !c.world.areConsistent(other, at) {
					found = append(found, fmt.Sprintf("%s signed %s at %d and at %d",
						region, at.Region(), other.Size, at.Size))
				}
			}
			byRegion[region] = append(byRegion[region], at)
		}
	}

	return found
}

// mustBeAttested fails unless every honest region's last checkpoint is certified.
func (c *randomWorld) mustBeAttested() {
	c.t.Helper()
	for _, name := range c.regionNames() {
		if slices.Contains(c.byzantine, name) {
			continue
		}
		for _, n := range c.regions[name].nodes {
			st := n.machine.Status()
			if checkpoints := n.checkpointCount(); st.Certified != checkpoints || checkpoints < 1 {
				c.t.Fatalf("after the network healed %s has %d of its %d seals attested:\n%s",
					n.id, st.Certified, checkpoints, c.transcript.String())
			}
		}
	}
}

// TestSafety_HoldsWithProgressUnderRandomFaults: fewer than a third of the regions are Byzantine, and messages are lost
// and replayed, nodes restart and forks are served. No two certificates may contradict each other, and no honest region
// may sign contradicting checkpoints. After the network heals, everything must be certified.
func TestSafety_HoldsWithProgressUnderRandomFaults(t *testing.T) {
	seed := check.Seed(t)
	total := map[string]int{}
	certificates := 0
	for run := range uint64(12) {
		shape := []struct {
			regions, voters int
			liars           []string
		}{{4, 1, []string{"a"}}, {4, 3, []string{"a"}}, {7, 1, []string{"a", "g"}}, {6, 1, []string{"b"}}}[run%4]
		c := newRandomWorld(t, seed+run, shape.regions, shape.voters, shape.liars...)
		c.runFaults(300)
		c.heal()
		if found := append(c.conflictingCertificates(), c.conflictingCosignatures()...); len(found) > 0 {
			t.Fatalf("run %d of seed %d: %q\n%s", run, seed, found, c.transcript.String())
		}

		c.mustBeAttested()
		for what, n := range c.stats {
			total[what] += n
		}

		for _, all := range c.certs {
			certificates += len(all)
		}
	}

	t.Logf("%d certificates, %v", certificates, total)
	for _, what := range []string{
		"crash", "leader change", "exchange", "alarm evidence", "alarm refuses", "propose vote", "propose certificate",
		"propose evidence",
	} {
		if total[what] < 5 {
			t.Errorf("%s happened %d times", what, total[what])
		}
	}

	if n := total["alarm certificate"]; n != 0 {
		t.Errorf("%d alarms of contradicting certificates, of which there were none", n)
	}
	if certificates < 100 {
		t.Errorf("only %d certificates were made", certificates)
	}
}

// TestSafety_BreaksWithTooManyByzantineRegions: 2q−N Byzantine regions can get two contradicting certificates. The
// random search must find them, which shows that it works.
func TestSafety_BreaksWithTooManyByzantineRegions(t *testing.T) {
	seed := check.Seed(t)
	const worlds = 100
	for run := range uint64(worlds) {
		c := newRandomWorld(t, seed+run, 4, 1, "a", "d")
		c.partitioned = true
		c.runFaults(300)
		if two := c.conflictingCosignatures(); len(two) > 0 {
			t.Fatalf("run %d of seed %d: honest regions %q", run, seed, two)
		}
		if found := c.conflictingCertificates(); len(found) > 0 {
			t.Logf("world %d: %q", run, found)
			return
		}
	}

	t.Errorf("in %d worlds two liars of four never got two certificates that contradict", worlds)
}
