package follow

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/p2p"
)

func TestRetiredKeysForgeNoSnapshot(t *testing.T) {
	withVoter(t, func(t *testing.T, _ *agingOrigin, v *syncingVoter) {
		alone := func() *agingOrigin {
			fed := fsmtest.New(1, 3, fsmtest.Open, fsmtest.ShortHistory)
			began := time.Now().UnixMilli() - 100*fsmtest.DayMillis
			return &agingOrigin{origin: newOriginAt(t, fed, "a", began), snapshots: snapshot.NewFolder(t.TempDir())}
		}

		forged := alone().age().age().prune()
		o := alone()
		v.origin = o
		v.mesh.add("a2", o.handler())
		o.adopt(fsmtest.Stricter)
		o.age().prune()

		// A new mirror does not believe one voter.
		v.mesh.add("a1", forged.handler())
		v.start(time.Minute)
		v.wantMirror(256, 0)
		v.stop()

		// A mirror that has seen the later document does not believe all of them, though they hide the fork.
		hiding := rewriting(forged.handler(), func(r *requestBody) {
			if want := r.Batches; want != nil && want.Edge {
				want.From = want.First
			}
		})
		hiding = changing(hiding, frameRefusal, func(f *frame) { f.Root = nil })
		v.mesh.add("a1", hiding)
		v.mesh.add("a2", hiding)

		mirror := v.start(5 * time.Second)
		mirrored(t, o.origin, mirror)
		if got := mirror.Status().SyncError; !strings.Contains(got, "has reached 2") {
			t.Errorf("state sync failed with %q, want the document as the reason", got)
		}
	})
}

// endlessSnapshot returns a handler that slowly sends a huge snapshot.
func endlessSnapshot(_ context.Context, s Stream) error {
	request, err := readRequest(s)
	if err != nil {
		return err
	}
	if request.Snapshot == nil {
		return p2p.WriteMessage(s, FrameBytesMax, &frame{Kind: frameRefusal, Code: refusedPruned, First: 256})
	}

	part := &filePart{Total: snapshot.BytesMax, Data: make([]byte, frameEntriesBytes)}
	for {
		if err := p2p.WriteMessage(s, FrameBytesMax, &frame{Kind: frameSnapshot, Part: part}); err != nil {
			return err
		}
		part.At.Offset = part.end()
		<-time.After(silenceMax - time.Second)
	}
}

func TestAnEndlessSnapshotDoesNotShutOutAPeerThatWasDown(t *testing.T) {
	withVoter(t, func(_ *testing.T, o *agingOrigin, v *syncingVoter) {
		o.age().prune()
		v.mesh.add("a1", endlessSnapshot)
		v.mesh.add("a2", nil)
		v.start(2 * syncTurn)

		v.mesh.add("a2", o.handler())
		pass(3 * syncTurn)
		v.wantMirror(256, 0)
	})
}

func TestUnverifiedDataDoNotFillTheDisk(t *testing.T) {
	withVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		wantRefused := func(what string) {
			t.Helper()
			status := v.start(time.Second).Status()
			v.stop()
			pass(silenceMax)
			if !strings.Contains(status.SyncError, errNoRoom.Error()) {
				t.Errorf("after %s, the status is %+v, want %v", what, status, errNoRoom)
			}
		}

		// Each look at the disk finds a quarter of the space.
		o.age().days(100).prune()
		looks := 0
		v.free = func() (int64, error) {
			looks++
			return 1 << 60 >> (2 * looks), nil
		}
		wantRefused("an import that takes much room")

		v.free = func() (int64, error) { return snapshot.BytesMax, nil }
		v.mesh.add("a1", endlessSnapshot)
		v.mesh.add("a2", endlessSnapshot)
		wantRefused("a file as large as the free space")
	})
}

func TestHashesThatOnlyALiarHasDoNotStallStateSync(t *testing.T) {
	withVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		o.age().prune()
		oneHash, err := fsm.Query(o.m, func(view *fsm.View) (*fsm.Batch, error) {
			return fsm.ReadBatch(view.Ledger(), fsm.Want{First: 256, Size: o.m.Size(), Edge: true}, 1)
		})
		noError(t, err)

		var offers atomic.Int64
		gone := frame{Kind: frameRefusal, Code: refusedPruned}
		v.mesh.add("a1", changing(o.handler(), frameBatch, func(f *frame) {
			if f.Batch.From == 0 {
				offers.Add(1)
				*f = *batchFrame(oneHash)
			} else {
				*f = gone
			}
		}))

		// The honest peer has no hashes before its first entry.
		honest := rewriting(o.handler(), func(r *requestBody) {
			if want := r.Batches; want != nil && want.Edge {
				want.From = want.First
			}
		})
		v.mesh.add("a2", changing(honest, frameBatch, func(f *frame) {
			if len(f.Batch.Hashes) > 0 {
				*f = gone
			}
		}))

		v.start(time.Minute)
		v.wantMirror(256, 0)
		if got := offers.Load(); got != 2 {
			t.Errorf("state sync began %d times, want once with the liar and once without", got)
		}
	})
}
