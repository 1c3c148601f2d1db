package follow

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
)

func TestMirrorsFollowEachRegionAndGoOnAfterARestart(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed, told := openFed(), &abroad{}
		a := presentOrigin(t, fed).grow(100).seal().grow(5)
		b := newOriginAt(t, fed, "b", time.Now().UnixMilli()).grow(30)
		n.add("a1", serves(a.server()))
		n.add("b1", serves(b.server()))
		d, reg := newDisks(fed), prometheus.NewPedanticRegistry()
		regions := map[string][]peer.ID{"a": {"a1"}, "b": {"b1"}}
		s := startMirrors(t, d, told, n, regions, func(c *MirrorsConfig) { c.Metrics = reg })
		synctest.Wait()
		mirrored(t, a, s.Of("a"))
		mirrored(t, b, s.Of("b"))
		if s.Of("c") != nil {
			t.Error("a region that is not copied has a mirror")
		}

		for i, st := range s.Status() {
			if st.Region != []string{"a", "b"}[i] || !st.Open || !st.Following || st.Error != "" || st.Rebuilt != 0 || st.Blame != nil || (st.Seal != nil) != (i == 0) {
				t.Errorf("status: %+v", st)
			}
		}

		if families, err := reg.Gather(); err != nil || len(families) < 12 {
			t.Errorf("%d metrics: %v", len(families), err)
		}

		closeMirrors(t, s)
		if families, err := reg.Gather(); err != nil || len(families) != 0 {
			t.Errorf("%d metrics stayed: %v", len(families), err)
		}
		if err := s.Of("a").Read(func(*fsm.View) error { return nil }); !errors.Is(err, ErrNoMirror) {
			t.Errorf("a read after Close: %v", err)
		}

		a.grow(20).seal()
		var from int64 = -1
		n.add("a1", func(ctx context.Context, st Stream) error {
			return relayRequest(serves(a.server()), func(b *requestBody) { from = b.From })(ctx, st)
		})
		s = startMirrors(t, d, told, n, regions)
		synctest.Wait()
		mirrored(t, a, s.Of("a"))
		if opened, discarded := d.count("a"); opened != 2 || discarded != 0 || from != 106 {
			t.Errorf("opened %d times, discarded %d, asked from entry %d on", opened, discarded, from)
		}
		if fmt.Sprint(told.executed) != fmt.Sprint(sealsOf(a)) {
			t.Errorf("executed %v, want %v", told.executed, sealsOf(a))
		}
		closeMirrors(t, s)
	})
}

// TestADamagedMirrorBlamesItself changes a mirror's state. Re-execution then differs from what the origin sends, but
// the mirror must not blame the origin.
func TestADamagedMirrorBlamesItself(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed, told := openFed(), &abroad{}
		o := presentOrigin(t, fed).grow(50).seal()
		for _, p := range []peer.ID{"a1", "a2", "a3"} {
			n.add(p, serves(o.server()))
		}

		d := newDisks(fed)
		regions := map[string][]peer.ID{"a": {"a1", "a2", "a3"}}
		s := startMirrors(t, d, told, n, regions)
		synctest.Wait()
		mirrored(t, o, s.Of("a"))
		closeMirrors(t, s)
		forgetSession(t, d.stores["a"], "s50")

		// The origin's next proof opens the same session again. Only the damaged mirror accepts that.
		o.opened--
		o.apply(fsm.EncodeProofs(o.now, [][]byte{o.proof().Canonical()}))
		o.grow(5).seal()
		s = startMirrors(t, d, told, n, regions)
		pass(2 * time.Minute)
		if _, discarded := d.count("a"); discarded != 1 {
			t.Fatalf("the mirror was discarded %d times: %+v", discarded, s.Of("a").Status())
		}

		mirrored(t, o, s.Of("a"))
		claims := told.told()
		if len(claims) != 1 || claims[0].HasMajority() {
			t.Errorf("refusals of an honest region: %v", claims)
		}
		if st := s.Of("a").Status(); st.Rebuilt != 1 || st.Blame != nil || !strings.Contains(st.Error, ErrMirrorUnusable.Error()) {
			t.Errorf("status: %+v", st)
		}
		closeMirrors(t, s)
	})
}

func TestAByzantineRegionIsBlamed(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed, told := openFed(), &abroad{}
		o := presentOrigin(t, fed).grow(50).badlySigned()
		n.add("a1", serves(o.server()))
		b := newOriginAt(t, fed, "b", time.Now().UnixMilli()).grow(10)
		n.add("b1", serves(b.server()))
		d := newDisks(fed)
		s := startMirrors(t, d, told, n, map[string][]peer.ID{"a": {"a1"}, "b": {"b1"}})
		pass(time.Hour)
		st := s.Of("a").Status()
		if st.Size != 51 || !st.Open || st.Blame == nil || st.Blame.Code != RefusedSignature || st.Rebuilt != 0 {
			t.Fatalf("status: %+v", st)
		}
		if n := len(told.told()); n < 12 || n > 26 {
			t.Errorf("told of %d times in an hour", n)
		}

		b.grow(10)
		synctest.Wait()
		mirrored(t, b, s.Of("b"))
		closeMirrors(t, s)
	})
}

func TestMirrorsThatCannotBeUsedAreBuiltAnew(t *testing.T) {
	for _, c := range []struct {
		name  string
		spoil func(t *testing.T, st store.Store)
	}{
		{
			"the ledger's last entry is gone",
			func(t *testing.T, st store.Store) { deleteLastWith(t, st, "session.open") },
		},
		{"the state is gone", func(t *testing.T, st store.Store) { deleteAll(t, st, 'S') }},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble(t, func(t *testing.T, n *mesh) {
				fed, told := openFed(), &abroad{}
				o := presentOrigin(t, fed).grow(20).seal()
				n.add("a1", serves(o.server()))
				d := newDisks(fed)
				regions := map[string][]peer.ID{"a": {"a1"}}
				s := startMirrors(t, d, told, n, regions)
				synctest.Wait()
				closeMirrors(t, s)
				c.spoil(t, d.stores["a"])
				s = startMirrors(t, d, told, n, regions)
				pass(time.Second)
				mirrored(t, o, s.Of("a"))
				if opened, discarded := d.count("a"); opened != 3 || discarded != 1 || len(told.told()) != 0 {
					t.Errorf("opened %d times, discarded %d, refusals %v", opened, discarded, told.told())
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
func TestAMirrorWhoseDiskFails(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed, told := openFed(), &abroad{}
		a := presentOrigin(t, fed).grow(20)
		b := newOriginAt(t, fed, "b", time.Now().UnixMilli()).grow(20)
		n.add("a1", serves(a.server()))
		n.add("b1", serves(b.server()))
		d := newDisks(fed)
		var broken *brokenStore
		d.wrap = func(st store.Store) store.Store {
			broken, d.wrap = &brokenStore{Store: st}, nil
			return broken
		}
		s := startMirrors(t, d, told, n, map[string][]peer.ID{"a": {"a1"}})
		synctest.Wait()
		other := startMirrors(t, d, told, n, map[string][]peer.ID{"b": {"b1"}})
		synctest.Wait()
		mirrored(t, a, s.Of("a"))
		broken.broken = true
		d.set(func() { d.openErr["a"] = errDisk })
		a.grow(5)
		pass(10 * time.Minute)
		st := s.Of("a").Status()
		if opened, discarded := d.count("a"); opened < 10 || opened > 20 || discarded != 0 || st.Open || !strings.Contains(st.Error, errDisk.Error()) {
			t.Fatalf("opened %d times in ten minutes, discarded %d: %+v", opened, discarded, st)
		}
		if err := s.Of("a").Read(func(*fsm.View) error { return nil }); !errors.Is(err, ErrNoMirror) {
			t.Errorf("read: %v", err)
		}

		b.grow(5)
		synctest.Wait()
		mirrored(t, b, other.Of("b"))
		d.set(func() { d.openErr["a"] = nil })
		pass(2 * time.Minute)
		mirrored(t, a, s.Of("a"))
		if _, discarded := d.count("a"); discarded != 0 || len(told.told()) != 0 {
			t.Errorf("discarded %d times, refusals %v", discarded, told.told())
		}
		if s.Of("a").checkedSize != 21 {
			t.Error("what a failed disk holds was not checked")
		}

		closeMirrors(t, s)
		closeMirrors(t, other)
	})
}

func TestAMirrorOfAForkIsBuiltAnewNotTooOften(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed, told := openFed(), &abroad{}
		o := presentOrigin(t, fed).grow(20)
		forks := []*origin{o.fork(10).grow(30), o.fork(15).grow(50)}
		n.add("a1", serves(o.server()))
		d := newDisks(fed)
		s := startMirrors(t, d, told, n, map[string][]peer.ID{"a": {"a1"}}, func(c *MirrorsConfig) {
			c.avoidFor = time.Second
		})
		synctest.Wait()
		mirrored(t, o, s.Of("a"))

		// The region returns another ledger at each request.
		turn := 0
		n.add("a1", func(ctx context.Context, st Stream) error {
			turn++
			ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			return serves(forks[turn%2].server())(ctx, st)
		})

		closeMirrors(t, s)
		s = startMirrors(t, d, told, n, map[string][]peer.ID{"a": {"a1"}}, func(c *MirrorsConfig) {
			c.avoidFor = time.Second
		})
		pass(10 * time.Hour)
		if _, discarded := d.count("a"); discarded < 5 || discarded > 17 {
			t.Errorf("discarded %d times in ten hours", discarded)
		}
		if len(told.told()) != 0 {
			t.Errorf("refusals: %v", told.told())
		}
		closeMirrors(t, s)
	})
}

var errBusy = &fs.PathError{Op: "open", Path: "000123.sst", Err: syscall.EMFILE}

// TestAMirrorOutlastsAMachineThatIsBusy checks that a mirror is not discarded if the process has too many open files or
// no memory.
func TestAMirrorOutlastsAMachineThatIsBusy(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed, told := openFed(), &abroad{}
		o := presentOrigin(t, fed).grow(20).seal()
		n.add("a1", serves(o.server()))
		d := newDisks(fed)
		regions := map[string][]peer.ID{"a": {"a1"}}
		s := startMirrors(t, d, told, n, regions)
		synctest.Wait()
		mirrored(t, o, s.Of("a"))
		closeMirrors(t, s)
		var reading, looking atomic.Bool
		d.wrap = func(st store.Store) store.Store { return &busyStore{Store: st, reading: &reading, looking: &looking} }
		reading.Store(true)
		s = startMirrors(t, d, told, n, regions)
		pass(2 * time.Minute)
		mirrored(t, o, s.Of("a"))
		if _, discarded := d.count("a"); discarded != 0 || reading.Load() {
			t.Errorf("opened by a busy machine, a sound mirror was discarded %d times", discarded)
		}

		looking.Store(true)
		s.Of("a").Suspect(errDisk)
		pass(2 * time.Minute)
		mirrored(t, o, s.Of("a"))
		if _, discarded := d.count("a"); discarded != 0 || looking.Load() {
			t.Errorf("looked through by a busy machine, a sound mirror was discarded %d times", discarded)
		}
		closeMirrors(t, s)
	})
}
