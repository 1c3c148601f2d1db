package follow

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
)

func TestMirror_BlamesByzantineRegion(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		o := newOriginNow(t, fed).grow(50).appendBadSignature()
		n.add("a1", handlerFor(o.server()))
		b := newOriginAt(t, fed, "b", time.Now().UnixMilli()).grow(10)
		n.add("b1", handlerFor(b.server()))
		d := newMirrorStores(fed)
		s := startMirrors(t, d, recorder, n, map[string][]peer.ID{"a": {"a1"}, "b": {"b1"}})
		advanceClock(time.Hour)
		st := s.Of("a").Status()
		if st.Size != 51 || !st.Open || st.Blame == nil || st.Blame.Code != RefusedSignature || st.Rebuilt != 0 {
			t.Fatalf("status: %+v", st)
		}
		if n := len(recorder.refusals()); n < 12 || n > 26 {
			t.Errorf("told of %d times in an hour", n)
		}

		b.grow(10)
		synctest.Wait()
		wantMirrored(t, b, s.Of("b"))
		closeMirrors(t, s)
	})
}

// TestMirror_ChecksItselfBeforeBlamingRegion changes a mirror's state. Replay then differs from what the origin sends,
// but the mirror must not blame the origin.
func TestMirror_ChecksItselfBeforeBlamingRegion(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		o := newOriginNow(t, fed).grow(50).seal()
		for _, p := range []peer.ID{"a1", "a2", "a3"} {
			n.add(p, handlerFor(o.server()))
		}

		d := newMirrorStores(fed)
		regions := map[string][]peer.ID{"a": {"a1", "a2", "a3"}}
		s := startMirrors(t, d, recorder, n, regions)
		synctest.Wait()
		wantMirrored(t, o, s.Of("a"))
		closeMirrors(t, s)
		deleteSessionRecord(t, d.stores["a"], "s50")

		// The origin's next proof opens the same session again. Only the damaged mirror accepts that.
		o.sessions--
		o.apply(fsm.EncodeProofs(o.now, [][]byte{o.nextProof().Canonical()}))
		o.grow(5).seal()
		s = startMirrors(t, d, recorder, n, regions)
		advanceClock(2 * time.Minute)
		if _, discarded := d.count("a"); discarded != 1 {
			t.Fatalf("the mirror was discarded %d times: %+v", discarded, s.Of("a").Status())
		}

		wantMirrored(t, o, s.Of("a"))
		claims := recorder.refusals()
		if len(claims) != 1 || claims[0].HasMajority() {
			t.Errorf("refusals of an honest region: %v", claims)
		}
		if st := s.Of("a").Status(); st.Rebuilt != 1 || st.Blame != nil || !strings.Contains(st.Error, ErrMirrorUnusable.Error()) {
			t.Errorf("status: %+v", st)
		}
		closeMirrors(t, s)
	})
}

// TestMirror_ChecksStoreAfterReadError checks that a mirror is verified after a read error, because following
// alone does not read everything.
func TestMirror_ChecksStoreAfterReadError(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		o := newOriginNow(t, fed).grow(50).seal()
		n.add("a1", handlerFor(o.server()))
		d := newMirrorStores(fed)
		s := startMirrors(t, d, recorder, n, map[string][]peer.ID{"a": {"a1"}})
		newMirror(s, "a").ReportReadError(errDisk) // the mirror is not open
		synctest.Wait()
		wantMirrored(t, o, s.Of("a"))
		s.Of("a").ReportReadError(errDisk)
		advanceClock(time.Minute)
		wantMirrored(t, o, s.Of("a"))
		if opened, discarded := d.count("a"); opened != 2 || discarded != 0 {
			t.Errorf("a sound mirror was opened %d times and discarded %d", opened, discarded)
		}

		deleteSessionRecord(t, d.stores["a"], "s20")
		s.Of("a").ReportReadError(errDisk)
		advanceClock(2 * time.Minute)
		wantMirrored(t, o, s.Of("a"))
		if _, discarded := d.count("a"); discarded != 1 || len(recorder.refusals()) != 0 {
			t.Errorf("a damaged mirror was discarded %d times; refusals %v", discarded, recorder.refusals())
		}
		closeMirrors(t, s)
	})
}

func TestMirror_RebuildsUnusableStore(t *testing.T) {
	for _, c := range []struct {
		name  string
		spoil func(t *testing.T, st store.Store)
	}{
		{
			"the ledger's last entry is gone",
			func(t *testing.T, st store.Store) { deleteLastRecordWith(t, st, "session.open") },
		},
		{"the state is gone", func(t *testing.T, st store.Store) { deleteRecordsWithPrefix(t, st, 'S') }},
	} {
		t.Run(c.name, func(t *testing.T) {
			runInMesh(t, func(t *testing.T, n *mesh) {
				fed, recorder := openFed(), &foreignRecorder{}
				o := newOriginNow(t, fed).grow(20).seal()
				n.add("a1", handlerFor(o.server()))
				d := newMirrorStores(fed)
				regions := map[string][]peer.ID{"a": {"a1"}}
				s := startMirrors(t, d, recorder, n, regions)
				synctest.Wait()
				closeMirrors(t, s)
				c.spoil(t, d.stores["a"])
				s = startMirrors(t, d, recorder, n, regions)
				advanceClock(time.Second)
				wantMirrored(t, o, s.Of("a"))
				if opened, discarded := d.count("a"); opened != 3 || discarded != 1 || len(recorder.refusals()) != 0 {
					t.Errorf("opened %d times, discarded %d, refusals %v", opened, discarded, recorder.refusals())
				}
				if st := s.Of("a").Status(); st.Rebuilt != 1 || st.Error == "" || !st.Open {
					t.Errorf("status: %+v", st)
				}
				closeMirrors(t, s)
			})
		})
	}
}

// If a mirror's disk fails, it is opened again after a pause and checked. Other mirrors are not delayed.
func TestMirror_ReopensAfterDiskFailure(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		a := newOriginNow(t, fed).grow(20)
		b := newOriginAt(t, fed, "b", time.Now().UnixMilli()).grow(20)
		n.add("a1", handlerFor(a.server()))
		n.add("b1", handlerFor(b.server()))
		d := newMirrorStores(fed)
		var broken *brokenStore
		d.wrap = func(st store.Store) store.Store {
			broken, d.wrap = &brokenStore{Store: st}, nil
			return broken
		}
		s := startMirrors(t, d, recorder, n, map[string][]peer.ID{"a": {"a1"}})
		synctest.Wait()
		other := startMirrors(t, d, recorder, n, map[string][]peer.ID{"b": {"b1"}})
		synctest.Wait()
		wantMirrored(t, a, s.Of("a"))
		broken.broken = true
		d.set(func() { d.openErr["a"] = errDisk })
		a.grow(5)
		advanceClock(10 * time.Minute)
		st := s.Of("a").Status()
		if opened, discarded := d.count("a"); opened < 10 || opened > 20 || discarded != 0 || st.Open || !strings.Contains(st.Error, errDisk.Error()) {
			t.Fatalf("opened %d times in ten minutes, discarded %d: %+v", opened, discarded, st)
		}
		if err := s.Of("a").Read(func(*fsm.View) error { return nil }); !errors.Is(err, ErrNoMirror) {
			t.Errorf("read: %v", err)
		}

		b.grow(5)
		synctest.Wait()
		wantMirrored(t, b, other.Of("b"))
		d.set(func() { d.openErr["a"] = nil })
		advanceClock(2 * time.Minute)
		wantMirrored(t, a, s.Of("a"))
		if _, discarded := d.count("a"); discarded != 0 || len(recorder.refusals()) != 0 {
			t.Errorf("discarded %d times, refusals %v", discarded, recorder.refusals())
		}
		if s.Of("a").checkedSize != 21 {
			t.Error("what a failed disk holds was not checked")
		}

		closeMirrors(t, s)
		closeMirrors(t, other)
	})
}

// TestMirror_SurvivesResourceExhaustion checks that a mirror is not discarded if the process has too many open files or
// no memory.
func TestMirror_SurvivesResourceExhaustion(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		o := newOriginNow(t, fed).grow(20).seal()
		n.add("a1", handlerFor(o.server()))
		d := newMirrorStores(fed)
		regions := map[string][]peer.ID{"a": {"a1"}}
		s := startMirrors(t, d, recorder, n, regions)
		synctest.Wait()
		wantMirrored(t, o, s.Of("a"))
		closeMirrors(t, s)
		var failGet, failSnapshot atomic.Bool
		d.wrap = func(st store.Store) store.Store {
			return &busyStore{Store: st, failGet: &failGet, failSnapshot: &failSnapshot}
		}
		failGet.Store(true)
		s = startMirrors(t, d, recorder, n, regions)
		advanceClock(2 * time.Minute)
		wantMirrored(t, o, s.Of("a"))
		if _, discarded := d.count("a"); discarded != 0 || failGet.Load() {
			t.Errorf("opened by a busy machine, a sound mirror was discarded %d times", discarded)
		}

		failSnapshot.Store(true)
		s.Of("a").ReportReadError(errDisk)
		advanceClock(2 * time.Minute)
		wantMirrored(t, o, s.Of("a"))
		if _, discarded := d.count("a"); discarded != 0 || failSnapshot.Load() {
			t.Errorf("looked through by a busy machine, a sound mirror was discarded %d times", discarded)
		}
		closeMirrors(t, s)
	})
}

func TestMirror_BacksOffRebuildsAfterForks(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		o := newOriginNow(t, fed).grow(20)
		forks := []*origin{o.fork(10).grow(30), o.fork(15).grow(50)}
		n.add("a1", handlerFor(o.server()))
		d := newMirrorStores(fed)
		s := startMirrors(t, d, recorder, n, map[string][]peer.ID{"a": {"a1"}}, func(c *MirrorsConfig) {
			c.avoidFor = time.Second
		})
		synctest.Wait()
		wantMirrored(t, o, s.Of("a"))

		// The region returns another ledger at each request.
		turn := 0
		n.add("a1", func(ctx context.Context, st Stream) error {
			turn++
			ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			return handlerFor(forks[turn%2].server())(ctx, st)
		})

		closeMirrors(t, s)
		s = startMirrors(t, d, recorder, n, map[string][]peer.ID{"a": {"a1"}}, func(c *MirrorsConfig) {
			c.avoidFor = time.Second
		})
		advanceClock(10 * time.Hour)
		if _, discarded := d.count("a"); discarded < 5 || discarded > 17 {
			t.Errorf("discarded %d times in ten hours", discarded)
		}
		if len(recorder.refusals()) != 0 {
			t.Errorf("refusals: %v", recorder.refusals())
		}
		closeMirrors(t, s)
	})
}

// Nobody signs the time of a region's bootstrap, and no later entry depends on it. If a voter changes it, the next
// checkpoint and the other voters reveal that the ledger is different.
func TestMirror_RebuildsAfterAlteredLogTime(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		o := newOriginNow(t, fed).grow(50)
		altered := 0
		n.add("a1", relay(handlerFor(o.server()), func(f *frame, _ io.Writer) bool {
			if shiftLogTime(t, f, 0, 1) {
				altered++
			}
			return true
		}))

		n.add("a2", handlerFor(o.server()))
		n.add("a3", handlerFor(o.server()))
		d := newMirrorStores(fed)
		s := startMirrors(t, d, recorder, n, map[string][]peer.ID{"a": {"a1", "a2", "a3"}})
		synctest.Wait()
		if st := s.Of("a").Status(); altered != 1 || st.Size != 51 || st.Refused != "" {
			t.Fatalf("%d log times were altered and taken: %+v", altered, st)
		}

		n.add("a1", handlerFor(o.server()))
		o.grow(1).seal()
		advanceClock(time.Minute)
		wantMirrored(t, o, s.Of("a"))
		if _, discarded := d.count("a"); discarded != 1 {
			t.Errorf("discarded %d times", discarded)
		}

		for _, r := range recorder.refusals() {
			if r.HasMajority() {
				t.Errorf("the region was blamed: %+v", r)
			}
		}

		closeMirrors(t, s)
	})
}

// TestMirror_RebuildsAfterFalseClockRecovery has a voter that moves a log time by a year and claims that its region's
// clocks are right again. The mirror must not wait for a year. It finds that the other voters have another ledger, and
// is built again. The region is not blamed.
func TestMirror_RebuildsAfterFalseClockRecovery(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		o := newOriginNow(t, fed).grow(50)
		altered := 0
		n.add("a1", relay(handlerFor(o.server()), func(f *frame, _ io.Writer) bool {
			const year = 365 * 24 * 3_600_000
			if shiftLogTime(t, f, 50, year) {
				f.TimeMillis, f.AheadMillis = f.TimeMillis+year, year
				altered++
			}
			return true
		}))

		n.add("a2", handlerFor(o.server()))
		n.add("a3", handlerFor(o.server()))
		d := newMirrorStores(fed)
		s := startMirrors(t, d, recorder, n, map[string][]peer.ID{"a": {"a1", "a2", "a3"}})
		synctest.Wait()
		if st := s.Of("a").Status(); altered != 1 || st.Size != 51 {
			t.Fatalf("%d log times were altered and taken: %+v", altered, st)
		}

		n.add("a1", handlerFor(o.server()))
		o.grow(1).seal()
		advanceClock(time.Minute)
		wantMirrored(t, o, s.Of("a"))
		for _, r := range recorder.refusals() {
			if r.HasMajority() {
				t.Errorf("the region was blamed: %+v", r)
			}
		}

		closeMirrors(t, s)
	})
}

// TestMirror_KeptOnlyIfVotedEntriesAreRewritten checks when a mirror is kept that differs from its region. If only
// entries after the last vote differ, they may be one peer's lie, so the mirror is discarded. If the region has
// rewritten entries that were voted for, the mirror may be the last one with them, so it is kept.
func TestMirror_KeptOnlyIfVotedEntriesAreRewritten(t *testing.T) {
	for name, common := range map[string]int{
		"a lie after the vote":                        40,
		"the region has rewritten what was voted for": 20,
	} {
		runInMesh(t, func(t *testing.T, n *mesh) {
			fed, recorder := openFed(), &foreignRecorder{}
			o := newOriginNow(t, fed).grow(50)
			rewritten := o.fork(common).grow(60).seal()
			n.add("a1", handlerFor(o.server()))
			d := newMirrorStores(fed)
			start := func() *Mirrors {
				return startMirrors(t, d, recorder, n, map[string][]peer.ID{"a": {"a1", "a2", "a3"}}, func(c *MirrorsConfig) {
					c.Keep = func(string, *fsm.View) (int64, error) { return 30, nil }
				})
			}

			s := start()
			synctest.Wait()
			wantMirrored(t, o, s.Of("a"))
			closeMirrors(t, s)
			for _, p := range []peer.ID{"a1", "a2", "a3"} {
				n.add(p, handlerFor(rewritten.server()))
			}

			s = start()
			advanceClock(5 * time.Minute)
			if err := s.Of("a").Read(func(*fsm.View) error { return nil }); err != nil {
				t.Errorf("%s: the mirror cannot be read: %v", name, err)
			}

			_, discarded := d.count("a")
			if common >= 30 {
				wantMirrored(t, rewritten, s.Of("a"))
			}
			if lost := common < 30; lost == (discarded > 0) || lost != slices.ContainsFunc(recorder.refusals(), func(r *Refusal) bool { return r.Code == RefusedRewritten }) {
				t.Errorf("%s: discarded %d times, and told %v", name, discarded, recorder.refusals())
			}
			closeMirrors(t, s)
		})
	}
}
