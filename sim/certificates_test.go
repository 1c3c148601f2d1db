package sim

import (
	"testing"
	"time"

	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// TestCertificates_ReadReplicaFetchesMissedOnes: gossip announced a certificate while a member was down, and does not repeat it. The
// member gets the certificate from its own region.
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
		w.waitFor(t, 20*time.Second, "the member to know what it missed", func() bool {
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

// TestMeasures_IgnoreEarlierCertificates: a restarted node reports an old certificate again. This does not count as a
// measurement.
func TestMeasures_IgnoreEarlierCertificates(t *testing.T) {
	check.E2E(t)

	withTestbed(t, nil, func(t *testing.T, w *testbed) {
		w.awaitAttested(t, 20*time.Second, "a", w.mustSubmit(t, "a", 1))
		w.sleepAndAudit(t, 10*time.Second) // everything is certified
		m := newMeasures()
		m.begin(w)
		n := w.Nodes("b")[0]
		if err := n.Stop(); err != nil {
			t.Fatal(err)
		}
		if err := n.Start(t.Context()); err != nil {
			t.Fatal(err)
		}

		w.sleepAndAudit(t, time.Minute)
		if count := m.certificates(); count != 0 || len(m.lagging()) > 0 {
			t.Errorf("%d certificates were measured where none was made", count)
		}

		w.awaitAttested(t, 20*time.Second, "a", w.mustSubmit(t, "a", 1))
		if m.certificates() == 0 {
			t.Error("a certificate was not measured")
		}
	})
}
