package sim

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/memnet"
	"github.com/bizra/bizra/test/kit/check"
)

// cutOff cuts or restores all links between some regions and the others.
func (w *testbed) cutOff(cut bool, regions ...string) {
	key := fmt.Sprint("cut off ", regions)
	if !cut {
		w.Partition(key, nil)
		return
	}
	w.Partition(key, func(from, to *world.Node) bool {
		return slices.Contains(regions, from.Region) != slices.Contains(regions, to.Region)
	})
}

func (w *testbed) ready() (bool, error) {
	for _, n := range w.All() {
		if x := n.Running(); x != nil && x.NotReady() != "" {
			return false, x.Failure()
		}
	}
	return true, nil
}

// submit submits n proofs to a region's leader and returns the index of the last entry.
func (w *testbed) submit(t *testing.T, region string, n int) (last int64) {
	t.Helper()
	for range n {
		w.within(t, 30*time.Second, region+" to have a leader", func() bool { return w.Leader(region) != nil })
		rec, err := w.Submit(t.Context(), w.Leader(region))
		if err != nil {
			t.Fatal(err)
		}
		last = rec.Index
	}
	return last
}

func (w *testbed) within(t *testing.T, limit time.Duration, what string, holds func() bool) {
	t.Helper()
	err := w.Within(t.Context(), limit, what, func() (bool, error) { return holds(), nil })
	if err == nil {
		return
	}

	for _, n := range w.All() {
		if n.Running() != nil {
			t.Logf("%s: %+v, local only %v", n.Name(), attestation(n), n.Running().LocalStatus().Local)
		}
	}

	t.Fatal(err)
}

func (w *testbed) attested(t *testing.T, limit time.Duration, region string, index int64) time.Duration {
	t.Helper()
	start := time.Now()
	w.within(t, limit, fmt.Sprintf("entry %d of %s to be attested", index, region), func() bool {
		return w.Attested(region, index)
	})
	return time.Since(start)
}

// attestedAt waits until every node of a region has a certificate that covers an entry.
func (w *testbed) attestedAt(t *testing.T, limit time.Duration, region string, index int64) {
	t.Helper()
	w.within(t, limit, fmt.Sprintf("every node of %s to know entry %d attested", region, index), func() bool {
		all := true
		for _, n := range w.Nodes(region) {
			_ = n.Read(func(v *fsm.View) error {
				size, err := v.CertifiedSize()
				all = all && err == nil && size > index
				return nil
			})
		}
		return all
	})
}

// mirrored waits until every voter of the other regions has re-executed an entry.
func (w *testbed) mirrored(t *testing.T, limit time.Duration, region string, index int64) {
	t.Helper()
	w.within(t, limit, fmt.Sprintf("every mirror of %s to have entry %d", region, index), func() bool {
		all := true
		for _, n := range w.All() {
			if n.Region == region || !n.Votes || n.Running() == nil {
				continue
			}
			size := int64(0)
			_ = n.Running().ReadMirror(region, func(v *fsm.View) (err error) {
				size, err = v.Ledger().Size()
				return err
			})
			all = all && size > index
		}

		return all
	})
}

// quiet waits and then checks all invariants.
func (w *testbed) quiet(t *testing.T, d time.Duration) {
	t.Helper()
	<-time.After(d)
	if err := w.Auditor.Audit(); err != nil {
		t.Fatal(err)
	}
}

func (w *testbed) local(region string) (local int) {
	for _, n := range w.Nodes(region) {
		if n.Running() != nil && n.Running().LocalStatus().Local {
			local++
		}
	}
	return local
}

// A voter that has missed more than the leader's log holds gets the state as a snapshot, and survives the next power
// failure.
func TestAVoterCatchesUpFromASnapshot(t *testing.T) {
	shortLog := func(_ *world.Node, c *node.Config) { c.Raft.SnapshotEntries, c.Raft.TrailingEntries = 8, 4 }
	bubble(t, func(c *world.Config) { c.Regions, c.Configure = 1, shortLog }, func(t *testing.T, w *testbed) {
		late := w.Voters("a")[2]
		for _, missed := range []int{40, 1} {
			if err := late.Crash(); err != nil {
				t.Fatal(err)
			}
			w.submit(t, "a", missed)
			w.quiet(t, time.Minute)
			if err := late.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			w.attestedAt(t, time.Minute, "a", w.submit(t, "a", 1))
		}

		// Only a state that was received has another identity than its directory.
		received := slices.DeleteFunc(slices.Collect(maps.Keys(late.DurableStates())), filepath.IsAbs)
		if len(received) == 0 {
			t.Error("it received no snapshot")
		}
	})
}

// An isolated region continues, reports that it is isolated, and is attested once it is reachable again. The others do
// not wait.
func TestARegionCutOff(t *testing.T) {
	check.E2E(t)

	bubble(t, func(c *world.Config) { c.ReadReplicas = 1 }, func(t *testing.T, w *testbed) {
		w.attested(t, 20*time.Second, "a", w.submit(t, "a", 1))
		w.cutOff(true, "a")
		var last int64
		for range 20 {
			last = w.submit(t, "a", 3)
			w.attested(t, 20*time.Second, "b", w.submit(t, "b", 1))
			w.quiet(t, 5*time.Second)
		}

		if got := w.local("a"); got != 4 {
			t.Fatalf("%d of the 4 nodes of the isolated region report that", got)
		}
		if got := w.local("b") + w.local("c") + w.local("d"); got != 0 {
			for _, n := range w.All() {
				t.Logf("%s: %+v", n.Name(), n.Running().LocalStatus())
			}
			t.Fatalf("%d nodes of other regions report that they are isolated", got)
		}

		if w.Attested("a", last) {
			t.Fatal("an entry of the isolated region was attested: the cut had no effect")
		}

		w.cutOff(false, "a")
		t.Logf("attested %v after the cut healed", w.attested(t, 90*time.Second, "a", last))
		w.attestedAt(t, 30*time.Second, "a", last)
		w.mirrored(t, 30*time.Second, "a", last)
		w.within(t, 30*time.Second, "the region to hear others", func() bool { return w.local("a") == 0 })
		w.attested(t, 20*time.Second, "a", w.submit(t, "a", 1))
	})
}

// A federation that is split in halves attests nothing and loses nothing.
func TestRegionsSplitInHalves(t *testing.T) {
	check.E2E(t)

	bubble(t, nil, func(t *testing.T, w *testbed) {
		for _, r := range w.Regions() {
			w.attested(t, 20*time.Second, r, w.submit(t, r, 1))
		}

		w.cutOff(true, "a", "b")
		last := map[string]int64{}
		for range 10 {
			for _, r := range w.Regions() {
				last[r] = w.submit(t, r, 2)
			}
			w.quiet(t, 6*time.Second)
		}

		for _, r := range w.Regions() {
			if w.Attested(r, last[r]) {
				t.Fatalf("%s was attested by two of four regions", r)
			}
			if w.local(r) != 0 {
				t.Fatalf("%s reaches another region but reports that it is isolated", r)
			}
		}

		w.cutOff(false, "a", "b")
		for _, r := range w.Regions() {
			t.Logf("%s attested %v after that", r, w.attested(t, 90*time.Second, r, last[r]))
			w.attestedAt(t, 30*time.Second, r, last[r])
		}
	})
}

// A slow region is attested late and does not delay the others.
func TestASlowRegion(t *testing.T) {
	check.E2E(t)

	bubble(t, nil, func(t *testing.T, w *testbed) {
		const more = time.Second
		usual := w.attested(t, 20*time.Second, "a", w.submit(t, "a", 1))
		w.Impair("slow region", func(from, to *world.Node, _ protocol.ID, _ time.Duration) (i memnet.Impairment) {
			if from.Region != to.Region && (from.Region == "d" || to.Region == "d") {
				i.Delay = more
			}
			return i
		})

		w.quiet(t, 30*time.Second)
		var others, slow time.Duration
		for range 5 {
			others = max(others, w.attested(t, 20*time.Second, "a", w.submit(t, "a", 2)))
			slow = max(slow, w.attested(t, 30*time.Second, "d", w.submit(t, "d", 2)))
		}

		t.Logf("attested after %v as usual, %v beside the slow region, %v in it", usual, others, slow)
		if slow < 2*more {
			t.Fatalf("the region was not slow: attested after %v, with %v added one way", slow, more)
		}
		if others >= 2*more {
			t.Fatalf("the slow region held up another: attested after %v", others)
		}
	})
}

// A region crashes, and catches up after a long time: its own ledger from Raft's log, and the mirrors from the other
// regions.
func TestARegionDownForLong(t *testing.T) {
	check.E2E(t)

	bubble(t, nil, func(t *testing.T, w *testbed) {
		before := w.submit(t, "d", 3)
		w.attested(t, 20*time.Second, "d", before)
		for _, n := range w.Voters("d") {
			if err := n.Crash(); err != nil {
				t.Fatal(err)
			}
		}

		var last int64
		for range 10 {
			last = w.submit(t, "a", 5)
			w.quiet(t, 30*time.Second)
		}

		if !w.Attested("a", last) {
			t.Fatal("three regions of four do not attest each other")
		}

		for _, n := range w.Voters("d") {
			if err := n.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
		}

		w.mirrored(t, time.Minute, "a", last)
		w.attested(t, time.Minute, "d", w.submit(t, "d", 1))
		if err := w.Auditor.Audit(); err != nil {
			t.Fatal(err)
		}

		// Without c, every certificate needs the vote of d.
		w.cutOff(true, "c")
		w.attested(t, time.Minute, "a", w.submit(t, "a", 1))
	})
}

// Voters crash one after the other. No acknowledged proof is lost, and new leaders continue the attestation.
func TestVotersThatCrash(t *testing.T) {
	check.E2E(t)

	bubble(t, nil, func(t *testing.T, w *testbed) {
		leaders := map[*world.Node]bool{}
		for round := range 9 {
			last := w.submit(t, "a", 2)
			n := w.Voters("a")[round%3]
			if round%2 == 0 {
				n = w.Leader("a")
			}

			leaders[w.Leader("a")] = true
			if err := n.Crash(); err != nil {
				t.Fatal(err)
			}

			w.attested(t, 30*time.Second, "a", last)
			w.attested(t, 30*time.Second, "a", w.submit(t, "a", 2))
			if err := n.Start(t.Context()); err != nil {
				t.Fatal(err)
			}

			w.within(t, time.Minute, n.Name()+" to be back", func() bool {
				ok, err := w.ready()
				return ok && err == nil
			})
			w.quiet(t, time.Second)
		}

		if len(leaders) < 2 {
			t.Fatal("no crash moved the leadership")
		}
	})
}

// A leader whose messages no longer arrive is replaced, and nothing is lost.
func TestACutOneWay(t *testing.T) {
	bubble(t, nil, func(t *testing.T, w *testbed) {
		w.attested(t, 20*time.Second, "a", w.submit(t, "a", 1))
		was := w.Leader("a")
		w.Partition("one way", func(from, to *world.Node) bool { return from == was && to.Region == "a" })
		w.within(t, time.Minute, "another to lead", func() bool {
			l := w.Leader("a")
			return l != nil && l != was && was.Running().RaftStatus().Role != "Leader"
		})
		w.attested(t, time.Minute, "a", w.submit(t, "a", 2))
		w.Partition("one way", nil)
		w.attested(t, time.Minute, "a", w.submit(t, "a", 2))
	})
}
