package follow

import (
	"log/slog"
	"strings"
	"testing"
	"time"
)

func TestStateSync_NewMirrorPrefersSnapshotUnlessKeepAll(t *testing.T) {
	runWithVoter(t, func(t *testing.T, o *agingOrigin, first *syncingVoter) {
		join := func(keepAll bool, wantFirst int64) {
			t.Helper()
			v := newSyncingVoter(t, first.mesh, o)
			defer v.stop()

			v.keepAll = keepAll
			v.start(time.Second)
			v.wantMirror(wantFirst, 0)
		}

		o.advanceHorizon()
		join(true, 0)
		join(false, 256)

		o.prune()
		join(true, 256)
	})
}

// The liars have a real snapshot to offer.
func TestStateSync_IgnoresFalseClaimOfPruning(t *testing.T) {
	runWithVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		v.voteAndStop()
		had := o.machine.Size()
		o.advanceHorizon()

		liar := tamperRequest(o.handler(), func(r *requestBody) { r.PrefersSnapshot = true })
		v.mesh.add("a1", liar)
		v.mesh.add("a2", nil)

		var log strings.Builder
		logged := func(cfg *MirrorsConfig) { cfg.Logger = slog.New(slog.NewTextHandler(&log, nil)) }
		if status := v.start(5*time.Minute, logged).Status(); status.Size != had || status.CaughtUp {
			t.Fatalf("with only a liar in reach, the status is %+v, want %d entries and not caught up", status, had)
		}

		v.stop()
		if got := strings.Count(log.String(), "is waiting for a second peer"); got != 1 {
			t.Errorf("the log says %d times why the mirror waits, want once", got)
		}

		v.mesh.add("a2", liar)
		v.mesh.add("a3", o.handler())
		v.start(time.Second)
		v.wantMirror(0, 0)
	})
}

func TestStateSync_BelievesSinglePeerAfterWait(t *testing.T) {
	runWithVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		v.voteAndStop()
		o.advanceHorizon()

		v.mesh.add("a1", tamperRequest(o.handler(), func(r *requestBody) { r.PrefersSnapshot = true }))
		v.mesh.add("a2", nil)

		v.start(2 * secondPeerWait)
		v.wantMirror(256, 1)
	})
}

func TestStateSync_FallsBackToEntriesAfterRetiredSnapshot(t *testing.T) {
	runWithVoter(t, func(_ *testing.T, _ *agingOrigin, v *syncingVoter) {
		v.origin = newSingleRegionOrigin(v.t).advanceHorizon().retireKeys()
		v.mesh.add("a1", v.origin.handler())
		v.mesh.add("a2", v.origin.handler())
		v.start(time.Minute)
		v.wantMirror(0, 0)
	})
}
