package sim

import (
	"testing"
	"time"

	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// TestAMemberAsksForCertificates: gossip announced a certificate while a member was down, and does not repeat it. The
// member gets the certificate from its own region.
func TestAMemberAsksForCertificates(t *testing.T) {
	check.E2E(t)

	bubble(t, func(c *world.Config) { c.ReadReplicas = 1 }, func(t *testing.T, w *testbed) {
		member := w.Nodes("a")[w.Config.Voters]
		knows := func(region string) int64 {
			st, err := member.Running().Status()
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
		if err := member.Stop(); err != nil {
			t.Fatal(err)
		}

		for _, r := range []string{"b", "c"} {
			w.attested(t, 20*time.Second, r, w.submit(t, r, 3))
		}

		w.quiet(t, 2*time.Minute) // by now, nobody announces the certificates any more
		if err := member.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.within(t, 20*time.Second, "the member to know what it missed", func() bool {
			return knows("b") == w.Auditor.Certified("b") && knows("c") == w.Auditor.Certified("c") && knows("b") > 0
		})
	})
}

// TestAVoterThatRestartsAsksForCertificates: nobody announces the certificates of idle regions again, so a restarted
// voter must request them.
func TestAVoterThatRestartsAsksForCertificates(t *testing.T) {
	check.E2E(t)

	bubble(t, nil, func(t *testing.T, w *testbed) {
		w.attested(t, 20*time.Second, "b", w.submit(t, "b", 3))
		w.quiet(t, 2*time.Minute)
		for _, n := range w.Nodes("a")[:2] {
			if err := n.Stop(); err != nil {
				t.Fatal(err)
			}
			if err := n.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
		}

		// One of them may first ask the other, which does not have it either.
		w.within(t, 2*time.Minute, "both to know what b's certificate covers", func() bool {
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

// TestACertificateOfBeforeIsNotMeasured: a restarted node reports an old certificate again. This does not count as a
// measurement.
func TestACertificateOfBeforeIsNotMeasured(t *testing.T) {
	check.E2E(t)

	bubble(t, nil, func(t *testing.T, w *testbed) {
		w.attested(t, 20*time.Second, "a", w.submit(t, "a", 1))
		w.quiet(t, 10*time.Second) // everything is certified
		m := newMeasures()
		m.begin(w)
		n := w.Nodes("b")[0]
		if err := n.Stop(); err != nil {
			t.Fatal(err)
		}
		if err := n.Start(t.Context()); err != nil {
			t.Fatal(err)
		}

		w.quiet(t, time.Minute)
		if count := m.certificates(); count != 0 || len(m.lagging()) > 0 {
			t.Errorf("%d certificates were measured where none was made", count)
		}

		w.attested(t, 20*time.Second, "a", w.submit(t, "a", 1))
		if m.certificates() == 0 {
			t.Error("a certificate was not measured")
		}
	})
}
