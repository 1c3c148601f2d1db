package follow

import (
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/snapshot"
)

func TestStateSync_LimitsDiskUsageOfUnverifiedData(t *testing.T) {
	runWithVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		wantRefused := func(what string) {
			t.Helper()
			status := v.start(time.Second).Status()
			v.stop()
			advanceClock(silenceMax)
			if !strings.Contains(status.SyncError, errNoSpace.Error()) {
				t.Errorf("after %s, the status is %+v, want %v", what, status, errNoSpace)
			}
		}

		// Each check finds only a quarter of the previous free space.
		o.advanceHorizon().addDays(100).prune()
		diskChecks := 0
		v.free = func() (int64, error) {
			diskChecks++
			return 1 << 60 >> (2 * diskChecks), nil
		}
		wantRefused("an import that takes much room")

		v.free = func() (int64, error) { return snapshot.BytesMax, nil }
		v.mesh.add("a1", endlessSnapshot)
		v.mesh.add("a2", endlessSnapshot)
		wantRefused("a file as large as the free space")
	})
}
