package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// TestCertificates_ReadReplicaFetchesMissedOnes: gossip announced a certificate while a read replica was down, and does
// not repeat it. The read replica gets the certificate from its own region.
func TestCertificates_ReadReplicaFetchesMissedOnes(t *testing.T) {
	check.E2E(t)

	withTestbed(t, func(c *world.Config) { c.ReadReplicas = 1 }, func(t *testing.T, w *testbed) {
		replica := w.Nodes("a")[w.Config.Voters]
		knows := func(region string) int64 {
			st, err := replica.Running().Status()
			if err != nil {
				t.Fatal(err)
			}
			for _, r := range st.Regions {
				if r.Region == region {
					return r.Attested
				}
			}
			return 0
		}
		if err := replica.Stop(); err != nil {
			t.Fatal(err)
		}

		for _, r := range []string{"b", "c"} {
			w.awaitAttested(t, 20*time.Second, r, w.mustSubmit(t, r, 3))
		}

		w.sleepAndAudit(t, 2*time.Minute) // by now, nobody announces the certificates any more
		if err := replica.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.waitFor(t, 20*time.Second, "the read replica to know what it missed", func() bool {
			return knows("b") == w.Auditor.Certified("b") && knows("c") == w.Auditor.Certified("c") && knows("b") > 0
		})
	})
}

// TestCertificates_RestartedVoterFetchesLatest: nobody announces the certificates of idle regions again, so a restarted
// voter must request them.
func TestCertificates_RestartedVoterFetchesLatest(t *testing.T) {
	check.E2E(t)

	withTestbed(t, nil, func(t *testing.T, w *testbed) {
		w.awaitAttested(t, 20*time.Second, "b", w.mustSubmit(t, "b", 3))
		w.sleepAndAudit(t, 2*time.Minute)
		for _, n := range w.Nodes("a")[:2] {
			if err := n.Stop(); err != nil {
				t.Fatal(err)
			}
			if err := n.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
		}

		// One of them may first ask the other, which does not have it either.
		w.waitFor(t, 2*time.Minute, "both to know what b's certificate covers", func() bool {
			for _, n := range w.Nodes("a")[:2] {
				st, err := n.Running().Status()
				if err != nil {
					t.Fatal(err)
				}
				for _, r := range st.Regions {
					if r.Region == "b" && r.Attested != w.Auditor.Certified("b") {
						return false
					}
				}
			}
			return true
		})
	})
}

// TestCertificates_FormWithinLatencyBound: every node sees that committed proofs are attested, and a checkpoint is
// certified almost as fast as the latencies allow. Two things save a hundred milliseconds: the barrier after a seal,
// and asking the voters again at once.
func TestCertificates_FormWithinLatencyBound(t *testing.T) {
	withTestbed(t, func(c *world.Config) { c.ReadReplicas = 1 }, func(t *testing.T, w *testbed) {
		s := newSealTimes()
		last := map[string]int64{}
		for round := range 4 {
			for _, r := range w.Regions() {
				last[r] = w.mustSubmit(t, r, 1)
			}
			w.sleepAndAudit(t, 4*time.Second)
			if round == 0 { // the nodes are connected now
				w.Auditor.Listen(s.observe)
			}
		}

		const floor = 2*world.LatencyFar + 2*commitTrip
		for _, r := range w.Regions() {
			w.awaitAttestedOnAllNodes(t, 10*time.Second, r, last[r])
			if len(s.took[r]) < 3 {
				t.Fatalf("%d certificates of %s were timed", len(s.took[r]), r)
			}
			slices.Sort(s.took[r])
			if median := s.took[r][len(s.took[r])/2]; float64(median) > latencyBound*float64(floor) {
				t.Errorf("half of the certificates of %s took more than %v, bound %.1f times %v",
					r, median, latencyBound, floor)
			}
		}

		if err := w.Auditor.Audit(); err != nil {
			t.Fatal(err)
		}

		for _, i := range w.Auditor.Invariants()[:5] {
			if i.Checks() == 0 {
				t.Errorf("%s was not checked", i.Name())
			}
		}
	})
}
