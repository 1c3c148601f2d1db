package follow

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

func TestStateSync_RemovesLeftoverStoreOnStart(t *testing.T) {
	runWithVoter(t, func(t *testing.T, _ *agingOrigin, v *syncingVoter) {
		v.voteAndStop()
		check.NoError(t, os.MkdirAll(v.stateSync("a").path(dirReplaced), 0o700))

		v.start(time.Second)
		v.wantMirror(0, 0)
	})
}

// The node is killed before each step of the swap. It must fetch nothing again.
func TestStateSync_SurvivesCrashDuringSwap(t *testing.T) {
	for steps := range 3 {
		runWithVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
			v.voteAndStop()
			o.advanceHorizon().prune()
			s := v.stateSync("a")
			if err := <-startFollower(t, o.fed, v.mesh, func(cfg *Config) { cfg.Sync = s }).done; !errors.Is(err, ErrSynced) {
				t.Fatalf("the follower ended with %v, want ErrSynced", err)
			}

			renames := [][2]string{{s.Dir, s.Dir + ".until-kill"}, {s.path(dirImporting), s.Dir}}
			for _, names := range renames[:steps] {
				check.NoError(t, os.Rename(names[0], names[1]))
			}

			v.mesh.add("a1", observeRequest(o.handler(), func(r *requestBody) {
				if r.Snapshot != nil || r.Batches != nil {
					t.Errorf("after %d steps, the node asked for %+v again", steps, r)
				}
			}))
			o.addDays(1)
			v.start(time.Second)
			v.wantMirror(256, 1)
		})
	}
}
