package sim

import (
	"testing"
	"time"

	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// manyRegions is enough regions for the mirrors on voters that do not lead to be standbys.
const manyRegions = 18

// TestStandbyMirror_NewLeaderVotes: the quorum needs regions whose leaders have failed. The new leaders' mirrors were
// standbys, and the regions must still vote.
func TestStandbyMirror_NewLeaderVotes(t *testing.T) {
	check.E2E(t)

	withTestbed(t, func(c *world.Config) { c.Regions = manyRegions }, func(t *testing.T, w *testbed) {
		names := w.Regions()
		standing := func() (standing, following int) {
			for _, n := range w.All() {
				st, err := n.Running().Status()
				if err != nil {
					t.Fatal(err)
				}

				for _, r := range st.Regions {
					if r.Following && r.Size > 0 && n == w.Leader(n.Region) {
						following++
					}
				}

				if n != w.Leader(n.Region) {
					standing++
				}
			}
			return standing, following
		}

		w.awaitAttested(t, 30*time.Second, names[0], w.mustSubmit(t, names[0], 3))
		if standing, following := standing(); standing != 2*manyRegions || following != manyRegions*(manyRegions-1) {
			t.Fatalf("%d voters stand by, %d mirrors of leaders follow", standing, following)
		}

		for _, r := range names[13:] { // as many as a quorum can do without
			w.setIsolated(true, r)
		}

		for _, r := range names[1:4] {
			if err := w.Leader(r).Crash(); err != nil {
				t.Fatal(err)
			}
		}

		w.awaitAttested(t, time.Minute, names[0], w.mustSubmit(t, names[0], 3))
		for _, r := range names[1:4] {
			if w.Leader(r) == nil {
				t.Errorf("%s has no leader", r)
			}
		}
	})
}
