package follow

import (
	"errors"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/entry"
)

// panickingStore panics instead of a commit, when the machine's memory has the entries already.
type panickingStore struct {
	store.Store
	panics func() bool
}

func (s panickingStore) Commit(writes []store.Write) error {
	if s.panics() {
		panic("a bug")
	}
	return s.Store.Commit(writes)
}

func wantHalted(t *testing.T, c *Mirror) {
	t.Helper()
	status := c.Status()
	if status.Open || status.Blame == nil || status.Blame.Code != RefusedPanic || !strings.Contains(status.Error, "a bug") {
		t.Errorf("after a panic, the status is %+v, want a closed mirror that names the panic", status)
	}
	if err := c.Read(func(*fsm.View) error { return nil }); !errors.Is(err, ErrNoMirror) {
		t.Errorf("after a panic, reading the mirror gives %v, want %v", err, ErrNoMirror)
	}
}

func TestPanic_HaltsOnlyItsMirror(t *testing.T) {
	// Each case makes the mirror of region a call hit, which panics while the bug exists.
	for name, plant := range map[string]func(cfg *MirrorsConfig, d *mirrorStores, hit func()){
		"executing": func(cfg *MirrorsConfig, d *mirrorStores, hit func()) {
			cfg.Open = func(region string) (MirrorReplica, error) {
				replica, err := d.open(region)
				if err != nil || region != "a" {
					return replica, err
				}
				st := panickingStore{replica.(*storedMirror).Store, func() bool { hit(); return false }}
				return OpenMirror(st, replica.(*storedMirror).cfg)
			}
		},
		"parsing": func(cfg *MirrorsConfig, _ *mirrorStores, hit func()) {
			cfg.ParseEntries = func(entries [][]byte, verify bool) ([]*entry.Entry, int, error) {
				if strings.Contains(string(entries[0]), `"region":"a","time"`) {
					hit()
				}
				return ParseEntries(entries, verify)
			}
		},
		"opening": func(cfg *MirrorsConfig, d *mirrorStores, hit func()) {
			cfg.Open = func(region string) (MirrorReplica, error) {
				if region == "a" {
					hit()
				}
				return d.open(region)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			for _, standby := range []bool{false, true} {
				runPanicTest(t, standby, plant)
			}
		})
	}
}

func runPanicTest(t *testing.T, standby bool, plant func(cfg *MirrorsConfig, d *mirrorStores, hit func())) {
	t.Helper()
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		a := newOriginNow(t, fed).grow(20)
		b := newOriginAt(t, fed, "b", time.Now().UnixMilli()).grow(20)
		n.add("a1", handlerFor(a.server()))
		n.add("b1", handlerFor(b.server()))

		d := newMirrorStores(fed)
		var panics atomic.Int64
		run := func(hit func()) *Mirrors {
			s := startMirrors(t, d, &foreignRecorder{}, n, map[string][]peer.ID{"a": {"a1"}, "b": {"b1"}}, func(cfg *MirrorsConfig) {
				cfg.Standby = standby
				cfg.LocalVoters = func() []peer.ID { return nil }
				plant(cfg, d, hit)
			})
			advanceClock(5 * time.Minute)
			a.grow(5)
			b.grow(5)
			advanceClock(5 * time.Minute)
			wantMirrored(t, b, s.Of("b"))
			return s
		}

		closeMirrors(t, run(func() {}))
		for start := range int64(2) {
			s := run(func() {
				panics.Add(1)
				panic("a bug")
			})
			wantHalted(t, s.Of("a"))
			closeMirrors(t, s)
			if panics.Load() != start+1 {
				t.Errorf("standby: %t: %d starts had %d panics, want one each", standby, start+1, panics.Load())
			}
		}

		// With a repaired program, the mirror continues from its store.
		s := run(func() {})
		wantMirrored(t, a, s.Of("a"))
		if _, discarded := d.count("a"); discarded != 0 || s.Of("a").Status().Blame != nil {
			t.Errorf("the mirror was discarded %d times, and its status is %+v", discarded, s.Of("a").Status())
		}
		closeMirrors(t, s)
	})
}

func TestPanic_InStateSyncRemovesImport(t *testing.T) {
	for _, atCommit := range []int64{1, 2, 3} {
		runWithVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
			v.voteAndStop()
			o.advanceHorizon().prune()

			var commits atomic.Int64
			v.open = func(dir string) (store.Store, error) {
				st, err := v.openStore(dir)
				return panickingStore{st, func() bool { return dir != v.dir && commits.Add(1) == atCommit }}, err
			}
			wantHalted(t, v.start(time.Minute))
			if left, _ := filepath.Glob(v.dir + ".*"); len(left) > 0 {
				t.Errorf("a panic at commit %d of the import leaves %q", atCommit, left)
			}

			v.start(time.Minute)
			v.wantMirror(256, 1)
		})
	}
}

func TestPanic_InReadStoreBecomesError(t *testing.T) {
	err := ReadStore(store.NewMemory(fsm.Series()...), fsm.Config{Region: "a"}, func(*fsm.View) error { panic("bug") })
	if !isPanic(err) {
		t.Errorf("got %v, want the panic as an error", err)
	}
}
