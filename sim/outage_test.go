package sim

import (
	"maps"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/memnet"
	"github.com/bizra/bizra/test/kit/check"
)

func (w *testbed) countIsolatedNodes(region string) (local int) {
	for _, n := range w.Nodes(region) {
		if n.Running() != nil && n.Running().LocalStatus().Local {
			local++
		}
	}
	return local
}

// A voter that has missed more than the leader's log holds gets the state as a snapshot, and survives the next power
// failure.
func TestCrash_VoterCatchesUpFromRaftSnapshot(t *testing.T) {
	shortLog := func(_ *world.Node, c *node.Config) { c.Raft.SnapshotEntries, c.Raft.TrailingEntries = 8, 4 }
	withTestbed(t, func(c *world.Config) { c.Regions, c.Configure = 1, shortLog }, func(t *testing.T, w *testbed) {
		late := w.Voters("a")[2]
		for _, missed := range []int{40, 1} {
			if err := late.Crash(); err != nil {
				t.Fatal(err)
			}
			w.mustSubmit(t, "a", missed)
			w.sleepAndAudit(t, time.Minute)
			if err := late.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			w.awaitAttestedOnAllNodes(t, time.Minute, "a", w.mustSubmit(t, "a", 1))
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
func TestPartition_IsolatedRegionIsAttestedAfterHealing(t *testing.T) {
	check.E2E(t)

	withTestbed(t, func(c *world.Config) { c.ReadReplicas = 1 }, func(t *testing.T, w *testbed) {
		w.awaitAttested(t, 20*time.Second, "a", w.mustSubmit(t, "a", 1))
		w.setIsolated(true, "a")
		var last int64
		for range 20 {
			last = w.mustSubmit(t, "a", 3)
			w.awaitAttested(t, 20*time.Second, "b", w.mustSubmit(t, "b", 1))
			w.sleepAndAudit(t, 5*time.Second)
		}

		if got := w.countIsolatedNodes("a"); got != 4 {
			t.Fatalf("%d of the 4 nodes of the isolated region report that", got)
		}
		if got := w.countIsolatedNodes("b") + w.countIsolatedNodes("c") + w.countIsolatedNodes("d"); got != 0 {
			for _, n := range w.All() {
				t.Logf("%s: %+v", n.Name(), n.Running().LocalStatus())
			}
			t.Fatalf("%d nodes of other regions report that they are isolated", got)
		}

		if w.isAttested("a", last) {
			t.Fatal("an entry of the isolated region was attested: the cut had no effect")
		}

		w.setIsolated(false, "a")
		t.Logf("attested %v after the cut healed", w.awaitAttested(t, 90*time.Second, "a", last))
		w.awaitAttestedOnAllNodes(t, 30*time.Second, "a", last)
		w.awaitMirrored(t, 30*time.Second, "a", last)
		w.waitFor(t, 30*time.Second, "the region to hear others", func() bool { return w.countIsolatedNodes("a") == 0 })
		w.awaitAttested(t, 20*time.Second, "a", w.mustSubmit(t, "a", 1))
	})
}

// A federation that is split in halves attests nothing and loses nothing.
func TestPartition_HalvesAttestNothingUntilHealed(t *testing.T) {
	check.E2E(t)

	withTestbed(t, nil, func(t *testing.T, w *testbed) {
		for _, r := range w.Regions() {
			w.awaitAttested(t, 20*time.Second, r, w.mustSubmit(t, r, 1))
		}

		w.setIsolated(true, "a", "b")
		last := map[string]int64{}
		for range 10 {
			for _, r := range w.Regions() {
				last[r] = w.mustSubmit(t, r, 2)
			}
			w.sleepAndAudit(t, 6*time.Second)
		}

		for _, r := range w.Regions() {
			if w.isAttested(r, last[r]) {
				t.Fatalf("%s was attested by two of four regions", r)
			}
			if w.countIsolatedNodes(r) != 0 {
				t.Fatalf("%s reaches another region but reports that it is isolated", r)
			}
		}

		w.setIsolated(false, "a", "b")
		for _, r := range w.Regions() {
			t.Logf("%s attested %v after that", r, w.awaitAttested(t, 90*time.Second, r, last[r]))
			w.awaitAttestedOnAllNodes(t, 30*time.Second, r, last[r])
		}
	})
}

// A slow region is attested late and does not delay the others.
func TestSlowLink_SlowRegionDoesNotDelayOthers(t *testing.T) {
	check.E2E(t)

	withTestbed(t, nil, func(t *testing.T, w *testbed) {
		const more = time.Second
		usual := w.awaitAttested(t, 20*time.Second, "a", w.mustSubmit(t, "a", 1))
		w.Impair("slow region", func(from, to *world.Node, _ protocol.ID, _ time.Duration) (i memnet.Impairment) {
			if from.Region != to.Region && (from.Region == "d" || to.Region == "d") {
				i.Delay = more
			}
			return i
		})

		w.sleepAndAudit(t, 30*time.Second)
		var others, slow time.Duration
		for range 5 {
			others = max(others, w.awaitAttested(t, 20*time.Second, "a", w.mustSubmit(t, "a", 2)))
			slow = max(slow, w.awaitAttested(t, 30*time.Second, "d", w.mustSubmit(t, "d", 2)))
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
func TestCrash_RegionCatchesUpAfterLongOutage(t *testing.T) {
	check.E2E(t)

	withTestbed(t, nil, func(t *testing.T, w *testbed) {
		before := w.mustSubmit(t, "d", 3)
		w.awaitAttested(t, 20*time.Second, "d", before)
		for _, n := range w.Voters("d") {
			if err := n.Crash(); err != nil {
				t.Fatal(err)
			}
		}

		var last int64
		for range 10 {
			last = w.mustSubmit(t, "a", 5)
			w.sleepAndAudit(t, 30*time.Second)
		}

		if !w.isAttested("a", last) {
			t.Fatal("three regions of four do not attest each other")
		}

		for _, n := range w.Voters("d") {
			if err := n.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
		}

		w.awaitMirrored(t, time.Minute, "a", last)
		w.awaitAttested(t, time.Minute, "d", w.mustSubmit(t, "d", 1))
		if err := w.Auditor.Audit(); err != nil {
			t.Fatal(err)
		}

		// Without c, every certificate needs the vote of d.
		w.setIsolated(true, "c")
		w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 1))
	})
}

// Voters crash one after the other. No acknowledged proof is lost, and new leaders continue the attestation.
func TestCrash_VotersLoseNoAcknowledgedProof(t *testing.T) {
	check.E2E(t)

	withTestbed(t, nil, func(t *testing.T, w *testbed) {
		leaders := map[*world.Node]bool{}
		for round := range 9 {
			last := w.mustSubmit(t, "a", 2)
			n := w.Voters("a")[round%3]
			if round%2 == 0 {
				n = w.Leader("a")
			}

			leaders[w.Leader("a")] = true
			if err := n.Crash(); err != nil {
				t.Fatal(err)
			}

			w.awaitAttested(t, 30*time.Second, "a", last)
			w.awaitAttested(t, 30*time.Second, "a", w.mustSubmit(t, "a", 2))
			if err := n.Start(t.Context()); err != nil {
				t.Fatal(err)
			}

			w.waitFor(t, time.Minute, n.Name()+" to be back", func() bool {
				ok, err := w.runningNodesReady()
				return ok && err == nil
			})
			w.sleepAndAudit(t, time.Second)
		}

		if len(leaders) < 2 {
			t.Fatal("no crash moved the leadership")
		}
	})
}

// A leader whose messages no longer arrive is replaced, and nothing is lost.
func TestPartition_ReplacesLeaderThatCannotSend(t *testing.T) {
	withTestbed(t, nil, func(t *testing.T, w *testbed) {
		w.awaitAttested(t, 20*time.Second, "a", w.mustSubmit(t, "a", 1))
		was := w.Leader("a")
		w.Partition("one way", func(from, to *world.Node) bool { return from == was && to.Region == "a" })
		w.waitFor(t, time.Minute, "another to lead", func() bool {
			l := w.Leader("a")
			return l != nil && l != was && was.Running().RaftStatus().Role != "Leader"
		})
		w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 2))
		w.Partition("one way", nil)
		w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 2))
	})
}
