package sim

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// TestClockSkew_RegionRecoversAfterCorrection: most clocks of a region, and those of its agents, are ahead for 25 s.
// After they are corrected, the region accepts proofs within seconds, and the others attest them.
func TestClockSkew_RegionRecoversAfterCorrection(t *testing.T) {
	check.E2E(t)

	t.Run("two of three", func(t *testing.T) { testRecoversFromClockSkew(t, 3, time.Hour) })
	t.Run("the only one", func(t *testing.T) { testRecoversFromClockSkew(t, 1, 400*24*time.Hour) })
}

func testRecoversFromClockSkew(t *testing.T, voters int, ahead time.Duration) {
	withTestbed(t, func(c *world.Config) { c.Voters = voters }, func(t *testing.T, w *testbed) {
		region := w.Regions()[0]
		w.mustSubmit(t, region, 1)
		set := func(ahead time.Duration) {
			w.Leaped.Store(int64(ahead))
			for _, n := range w.Voters(region)[voters/2:] {
				n.Machine.ClockSkew.Store(int64(ahead))
			}
		}

		set(ahead)
		taken := 0
		for range 25 {
			if l := w.Leader(region); l != nil {
				if _, err := w.Submit(t.Context(), l); err == nil {
					taken++
				}
			}
			<-time.After(time.Second)
		}

		if taken < 5 {
			t.Fatalf("%d proofs were taken while the clocks were ahead: the test does not test", taken)
		}

		set(0)
		right := time.Now()
		var last int64
		w.waitFor(t, 5*time.Second, "a proof to be taken", func() bool {
			l := w.Leader(region)
			if l == nil {
				return false
			}
			rec, err := w.Submit(t.Context(), l)
			last = rec.Index
			return err == nil
		})

		t.Logf("%d proofs were taken with clocks that were ahead; %v after they were right the next was",
			taken, time.Since(right))
		t.Logf("attested after %v", w.awaitAttested(t, time.Minute, region, last))
		w.awaitAttestedOnAllNodes(t, time.Minute, region, last)
		w.wantHonestRegionsAttested(t)
	})
}

// problemsOf returns the titles of the problems that `bizra status` and `bizra doctor` show for a node.
func (l *linkedFederation) problemsOf(n *world.Node) (titles []string) {
	l.t.Helper()
	status, err := l.newReaderClient(n).Status(l.t.Context())
	l.must(err)
	for _, problem := range status.Findings {
		titles = append(titles, problem.Text)
	}
	return titles
}

func TestClockSkew_NodeReportsOwnClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := startLinked(t, "acme", nil, 0, world.Config{Regions: 1, Voters: 3, ReadReplicas: 1})
		for _, n := range l.Nodes("a") {
			for _, ahead := range []time.Duration{3 * time.Hour, -3 * time.Hour, 0} {
				n.Machine.ClockSkew.Store(int64(ahead))
				<-time.After(20 * time.Second)

				var want []string
				if ahead != 0 {
					want = []string{"The clock of " + n.Name() + " is wrong"}
				}
				if got := l.problemsOf(n); !slices.Equal(got, want) {
					t.Errorf("%s is %v ahead, and reports %q, want %q", n.Name(), ahead, got, want)
				}
			}
		}
	})
}
