package follow

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/metricstest"
)

// mirrorsOn mirrors region a's ledger on a host and stores the mirror on disk.
func mirrorsOn(
	t testing.TB, fed *fsmtest.Federation, h host.Host, dir string, onRefused func(*Refusal), peers ...peer.ID,
) *Mirrors {
	t.Helper()
	path := filepath.Join(dir, "a")
	cfg := mirrorsConfig(h)
	cfg.Regions = []string{"a"}
	cfg.Peers = func(string) []peer.ID { return peers }
	cfg.OnRefused = onRefused
	cfg.Open = func(region string) (MirrorReplica, error) {
		st, err := pebblestore.Open(path, pebblestore.Options{Series: fsm.Series(), Logger: quiet()})
		if err != nil {
			return nil, errors.Join(ErrMirrorUnusable, err)
		}
		return OpenMirror(st, fsm.Config{Region: region, Document: documentOf(fed.Document)})
	}

	cfg.Discard = func(string) error { return os.RemoveAll(path) }
	return NewMirrors(cfg)
}

func (m *Mirror) reaches(t testing.TB, o *origin) {
	t.Helper()
	check.Eventually(t, patience, "the mirror has all of its origin", func() bool {
		return m.Status().Size == o.m.Size()
	})
	check.Eventually(t, patience, "the mirror has the newest seal", func() bool {
		seal := m.Status().Seal
		return seal != nil && seal.Size == o.m.Size()
	})
	mirrored(t, o, m)
}

// TestMirrorsOverLibp2p lets a voter of region b mirror region a's ledger, with real access rules. The origin restarts.
// The mirror restarts from its disk, once with damaged files. A voter that only a's ledger lists gets access. At the
// end, the origin lies.
func TestMirrorsOverLibp2p(t *testing.T) {
	check.E2E(t)

	fed := openFed()
	o := newOriginAt(t, fed, "a", time.Now().UnixMilli()).grow(700).seal()
	listed, copying := newHost(t, fed.Nodes["a"][0], overTCP), newHost(t, fed.Nodes["b"][0], overTCP)
	knows(copying, listed)
	srv := serveOn(t, o, listed)
	var blamed atomic.Pointer[Refusal]
	onRefused := func(r *Refusal) { blamed.Store(r) }
	dir := t.TempDir()
	s := mirrorsOn(t, fed, copying, dir, onRefused, listed.ID())
	s.Of("a").reaches(t, o)

	// The origin restarts.
	if err := errors.Join(srv.Close(), listed.Close()); err != nil {
		t.Fatal(err)
	}
	o.grow(10).seal()
	check.Eventually(t, patience, "the mirror misses its peer", func() bool { return !s.Of("a").Status().Following })
	listed = newHost(t, fed.Nodes["a"][0], overTCP)
	knows(copying, listed)
	serveOn(t, o, listed)
	s.Of("a").reaches(t, o)

	// The origin's voters change. The new voter may follow b as soon as b's mirror of a lists it.
	b := newOriginAt(t, fed, "b", time.Now().UnixMilli()).grow(5).seal()
	serveOn(t, b, copying, func(c *ServerConfig) {
		access := p2p.NewAccess(p2p.AccessConfig{Region: "b", Foreign: s.Voters, Logger: quiet()})
		err := access.SetDocument(fed.Document)
		if err != nil {
			t.Fatal(err)
		}
		c.Access = access
	})
	added := fsmtest.Key("a-4")
	fresh := newHost(t, added, overTCP)
	knows(fresh, copying)
	f := followRegionOn(t, fed, fresh, "b", copying.ID())
	check.Eventually(t, patience, "a node that no ledger names is refused", func() bool {
		return metricstest.Count(t, f.f.metrics.peersLeft.WithLabelValues(reasonRefused)) > 0
	})
	if f.replica.Size() != 0 {
		t.Fatal("it learned something")
	}
	o.addVoter("a-4", added.Public())
	s.Of("a").reaches(t, o.seal())
	f.reaches(t, b)
	f.stop(t)

	// The mirror restarts twice. The second time, its disk is damaged.
	closeMirrors(t, s)
	s = mirrorsOn(t, fed, copying, dir, onRefused, listed.ID())
	check.Eventually(t, patience, "the mirror is open again", func() bool { return s.Of("a").Status().Open })
	if st := s.Of("a").Status(); st.Size != o.m.Size() || st.Seal == nil || st.Rebuilt != 0 {
		t.Fatalf("from its disk it has %+v", st)
	}
	closeMirrors(t, s)
	damage(t, filepath.Join(dir, "a"))
	s = mirrorsOn(t, fed, copying, dir, onRefused, listed.ID())
	s.Of("a").reaches(t, o)
	if st := s.Of("a").Status(); st.Rebuilt != 1 {
		t.Fatalf("from a damaged disk: %+v", st)
	}

	// The origin's leader accepts an invalid signature.
	honest := o.m.Size()
	o.grow(1).badlySigned().grow(1).seal()
	check.Eventually(t, patience, "the origin is blamed", func() bool { return s.Of("a").Status().Blame != nil })
	if r := blamed.Load(); r == nil || r.Code != RefusedSignature || r.Index != honest+1 || s.Of("a").Status().Size != honest+1 {
		t.Fatalf("blamed for %+v; %+v", r, s.Of("a").Status())
	}
	closeMirrors(t, s)
	noGoroutines(t)
}

// damage overwrites the middle of every table and log of a store.
func damage(t *testing.T, dir string) {
	t.Helper()
	spoiled := 0
	for _, pattern := range []string{"*.sst", "*.log", "MANIFEST-*"} {
		names, err := filepath.Glob(filepath.Join(dir, pattern))
		if err != nil {
			t.Fatal(err)
		}

		for _, name := range names {
			b, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}

			for i := len(b) / 4; i < len(b)*3/4; i++ {
				b[i] ^= 0x5a
				spoiled++
			}

			if err := os.WriteFile(name, b, 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}

	if spoiled == 0 {
		t.Fatal("nothing was damaged")
	}
}

// Nobody signs the time of a region's bootstrap, and no later entry depends on it. If a voter changes it, the next seal
// and the other voters reveal that the ledger is different.
func TestAMirrorThatTookAnAlteredLogTimeIsBuiltAnew(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed, told := openFed(), &abroad{}
		o := presentOrigin(t, fed).grow(50)
		altered := 0
		n.add("a1", relay(serves(o.server()), func(f *frame, _ io.Writer) bool {
			if shift(t, f, 0, 1) {
				altered++
			}
			return true
		}))

		n.add("a2", serves(o.server()))
		n.add("a3", serves(o.server()))
		d := newDisks(fed)
		s := startMirrors(t, d, told, n, map[string][]peer.ID{"a": {"a1", "a2", "a3"}})
		synctest.Wait()
		if st := s.Of("a").Status(); altered != 1 || st.Size != 51 || st.Refused != "" {
			t.Fatalf("%d log times were altered and taken: %+v", altered, st)
		}

		n.add("a1", serves(o.server()))
		o.grow(1).seal()
		pass(time.Minute)
		mirrored(t, o, s.Of("a"))
		if _, discarded := d.count("a"); discarded != 1 {
			t.Errorf("discarded %d times", discarded)
		}

		for _, r := range told.told() {
			if r.HasMajority() {
				t.Errorf("the region was blamed: %+v", r)
			}
		}

		closeMirrors(t, s)
	})
}

// TestAVoterThatSaysThatClocksWereAhead has a voter that moves a log time by a year and claims that its region's clocks
// are right again. The mirror must not wait for a year. It finds that the other voters have another ledger, and is
// built again. The region is not blamed.
func TestAVoterThatSaysThatClocksWereAhead(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed, told := openFed(), &abroad{}
		o := presentOrigin(t, fed).grow(50)
		altered := 0
		n.add("a1", relay(serves(o.server()), func(f *frame, _ io.Writer) bool {
			const year = 365 * 24 * 3_600_000
			if shift(t, f, 50, year) {
				f.TimeMillis, f.AheadMillis = f.TimeMillis+year, year
				altered++
			}
			return true
		}))

		n.add("a2", serves(o.server()))
		n.add("a3", serves(o.server()))
		d := newDisks(fed)
		s := startMirrors(t, d, told, n, map[string][]peer.ID{"a": {"a1", "a2", "a3"}})
		synctest.Wait()
		if st := s.Of("a").Status(); altered != 1 || st.Size != 51 {
			t.Fatalf("%d log times were altered and taken: %+v", altered, st)
		}

		n.add("a1", serves(o.server()))
		o.grow(1).seal()
		pass(time.Minute)
		mirrored(t, o, s.Of("a"))
		for _, r := range told.told() {
			if r.HasMajority() {
				t.Errorf("the region was blamed: %+v", r)
			}
		}

		closeMirrors(t, s)
	})
}

// TestAMirrorIsKeptForWhatWasVotedForAlone checks when a mirror is kept that differs from its region. If only entries
// after the last vote differ, they may be one peer's lie, so the mirror is discarded. If the region has rewritten
// entries that were voted for, the mirror may be the last one with them, so it is kept.
func TestAMirrorIsKeptForWhatWasVotedForAlone(t *testing.T) {
	for name, common := range map[string]int{
		"a lie after the vote":                        40,
		"the region has rewritten what was voted for": 20,
	} {
		bubble(t, func(t *testing.T, n *mesh) {
			fed, told := openFed(), &abroad{}
			o := presentOrigin(t, fed).grow(50)
			goesBy := o.fork(common).grow(60).seal()
			n.add("a1", serves(o.server()))
			d := newDisks(fed)
			copies := func() *Mirrors {
				return startMirrors(t, d, told, n, map[string][]peer.ID{"a": {"a1", "a2", "a3"}}, func(c *MirrorsConfig) {
					c.Keep = func(string, *fsm.View) (int64, error) { return 30, nil }
				})
			}

			s := copies()
			synctest.Wait()
			mirrored(t, o, s.Of("a"))
			closeMirrors(t, s)
			for _, p := range []peer.ID{"a1", "a2", "a3"} {
				n.add(p, serves(goesBy.server()))
			}

			s = copies()
			pass(5 * time.Minute)
			if err := s.Of("a").Read(func(*fsm.View) error { return nil }); err != nil {
				t.Errorf("%s: the mirror cannot be read: %v", name, err)
			}

			_, discarded := d.count("a")
			if common >= 30 {
				mirrored(t, goesBy, s.Of("a"))
			}
			if lost := common < 30; lost == (discarded > 0) || lost != slices.ContainsFunc(told.told(), func(r *Refusal) bool { return r.Code == RefusedRewritten }) {
				t.Errorf("%s: discarded %d times, and told %v", name, discarded, told.told())
			}
			closeMirrors(t, s)
		})
	}
}
