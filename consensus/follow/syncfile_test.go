package follow

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/test/kit/check"
)

func TestStateSync_ResumesSnapshotDownload(t *testing.T) {
	runWithVoter(t, func(t *testing.T, o *agingOrigin, first *syncingVoter) {
		file, err := o.advanceHorizon().snapshots.Open(o.machine.Size())
		check.NoError(t, err)
		whole, err := io.ReadAll(file)
		check.NoError(t, errors.Join(err, file.Close()))

		var offset atomic.Int64
		first.mesh.add("a1", tamperFrames(o.handler(), frameSnapshot, func(f *frame) { offset.Store(f.Part.At.Offset) }))
		first.mesh.add("a2", nil)

		// After one day the peer still has the file, and after two it has only newer ones.
		fetched := len(whole) - 100
		for _, want := range []int{fetched, 0} {
			o.addDays(1).prune()
			v := newSyncingVoter(t, first.mesh, o)
			t.Cleanup(v.stop)
			parts := v.stateSync("a").path(dirParts)
			check.NoError(t, os.MkdirAll(parts, 0o700))
			check.NoError(t, os.WriteFile(filepath.Join(parts, peer.ID("a1").String()), whole[:fetched], 0o600))

			v.start(time.Second)
			v.wantMirror(256, 0)
			if offset.Load() != int64(want) {
				t.Errorf("the peer sent the file from byte %d on, want %d", offset.Load(), want)
			}
		}
	})
}
