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
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// newLoneOrigin returns the only region of a federation. Each call has the same keys and entries.
func newLoneOrigin(t *testing.T) *agingOrigin {
	fed := fsmtest.New(1, 3, fsmtest.OpenRegistration, fsmtest.ShortHistory)
	began := time.Now().UnixMilli() - 100*fsmtest.DayMillis
	return &agingOrigin{origin: newOriginAt(t, fed, "a", began), snapshots: snapshot.NewDir(t.TempDir())}
}

// retireKeys gives a lone region new keys.
func (o *agingOrigin) retireKeys() *agingOrigin {
	logKey := fsmtest.Key("new log key")
	o.adopt(func(d *federation.Document) {
		d.SetKeys(&d.Regions[0], logKey.Public(), fsmtest.Key("new cosign key").Public())
	})
	o.fed.LogKeys["a"] = logKey
	return o
}

func TestRetiredKeysForgeNoSnapshot(t *testing.T) {
	withVoter(t, func(t *testing.T, _ *agingOrigin, v *syncingVoter) {
		forged := newLoneOrigin(t).age().age().prune()
		o := newLoneOrigin(t).retireKeys().age().prune()
		v.origin = o

		v.mesh.add("a1", forged.handler())
		v.mesh.add("a2", o.handler())
		v.start(time.Minute)
		v.wantMirror(256, 0)
		v.stop()

		// All voters offer the forgery and hide the fork. Only the mirror has reached the document with the new keys.
		hiding := rewriting(forged.handler(), func(r *requestBody) {
			if want := r.Batches; want != nil && want.Edge {
				want.From = want.First
			}
		})
		hiding = changing(hiding, frameRefusal, func(f *frame) { f.Root = nil })
		v.mesh.add("a1", hiding)
		v.mesh.add("a2", hiding)
		v.origin = forged

		mirror := v.start(voucherGrace + time.Minute)
		mirrored(t, o.origin, mirror)
		if blame := mirror.Status().Blame; blame == nil || blame.Code != RefusedSnapshot {
			t.Errorf("the blame is %+v, want %q", blame, RefusedSnapshot)
		}
	})
}

// One of three peers has a retired log key. Its snapshot has the true entries and a false state.
func TestARetiredKeyForgesNoState(t *testing.T) {
	withVoter(t, func(t *testing.T, _ *agingOrigin, v *syncingVoter) {
		forged := newLoneOrigin(t).days(1)
		record, err := forged.st.Get([]byte("Sagent/alice"))
		check.NoError(t, err)
		check.NoError(t, forged.st.Commit([]store.Write{
			{Key: []byte("Sagent/planted"), Value: record}, {Key: []byte("PSagent/planted")},
		}))
		forged.m, err = fsm.Open(forged.st, fsm.Config{Region: "a"})
		check.NoError(t, err)
		forged.age()

		v.origin = newLoneOrigin(t).days(1).age().retireKeys().days(1)
		v.mesh.add("a1", forged.handler())
		v.mesh.add("a2", v.origin.handler())
		v.mesh.add("a3", v.origin.handler())
		mirror := v.start(time.Minute)

		v.wantMirror(256, 0)
		check.NoError(t, mirror.Read(func(view *fsm.View) error {
			if _, err := view.Registry().Agent("planted"); err == nil {
				t.Error("the mirror has an agent that no entry registered")
			}
			return nil
		}))
	})
}

func TestAnImportEndsIfItsKeysAreRetiredMeanwhile(t *testing.T) {
	withVoter(t, func(t *testing.T, _ *agingOrigin, v *syncingVoter) {
		forged := newLoneOrigin(t).age().prune()
		v.origin = forged
		v.mesh.add("a1", changing(forged.handler(), frameBatch, func(f *frame) {
			*f = frame{Kind: frameRefusal, Code: refusedSnapshot}
		}))
		v.mesh.add("a2", nil)
		v.start(time.Second)
		v.stop()
		if !v.stateSync("a").hasDir(dirImporting) {
			t.Fatal("no import has begun")
		}

		v.origin = newLoneOrigin(t).retireKeys()
		v.mesh.add("a1", forged.handler())
		if status := v.start(time.Minute).Status(); status.Size > 0 {
			t.Errorf("the mirror has %d entries from a snapshot under retired keys, want none", status.Size)
		}
	})
}

func TestANewMirrorTakesEntriesInsteadOfARetiredSnapshot(t *testing.T) {
	withVoter(t, func(_ *testing.T, _ *agingOrigin, v *syncingVoter) {
		v.origin = newLoneOrigin(v.t).age().retireKeys()
		v.mesh.add("a1", v.origin.handler())
		v.mesh.add("a2", v.origin.handler())
		v.start(time.Minute)
		v.wantMirror(0, 0)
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
		v.start(2 * syncTurnDuration)

		v.mesh.add("a2", o.handler())
		pass(3 * syncTurnDuration)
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
			if !strings.Contains(status.SyncError, errNoSpace.Error()) {
				t.Errorf("after %s, the status is %+v, want %v", what, status, errNoSpace)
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
		check.NoError(t, err)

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
