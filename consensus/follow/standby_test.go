package follow

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
)

// standingBy is a voter of region b with standbys, next to a voter whose mirrors follow their regions.
type standingBy struct {
	o         *origin
	told      *abroad
	leading   *Mirrors
	mirrors   *Mirrors
	disks     *disks
	certified atomic.Int64
	byzantine atomic.Bool // the other voter of region b changes log times
	lies      int
	server    *Server // of the other voter
}

func peerOf(t *testing.T, fed *fsmtest.Federation, region string, voter int) peer.ID {
	t.Helper()
	id := p2p.PeerID(fed.Nodes[region][voter].Public())
	return id
}

func newStandingBy(t *testing.T, n *mesh) *standingBy {
	t.Helper()
	fed := openFed()
	s := &standingBy{o: presentOrigin(t, fed).grow(20).seal(), told: &abroad{}, disks: newDisks(fed)}
	n.add("a1", serves(s.o.server()))
	s.leading = startMirrors(t, newDisks(fed), s.told, n, map[string][]peer.ID{"a": {"a1"}})
	access := p2p.NewAccess(p2p.AccessConfig{Region: "b", Logger: quiet()})
	err := access.SetDocument(fed.Document)
	if err != nil {
		t.Fatal(err)
	}

	b := newOrigin(t, fed, "b")
	cfg := b.serverConfig()
	cfg.Access, cfg.Mirror = access, s.leading.Source
	s.server = newServer(cfg)
	self := peerOf(t, fed, "b", 1)
	honest := func(ctx context.Context, stream Stream) error { return s.server.handleStream(ctx, self, stream) }
	liar := relay(honest, func(f *frame, _ io.Writer) bool {
		if len(f.Entries) > 0 && shift(t, f, s.o.m.Size()-1, 1) {
			s.lies++
		}
		return true
	})

	n.add("fellow", func(ctx context.Context, stream Stream) error {
		if s.byzantine.Load() {
			return liar(ctx, stream)
		}
		return honest(ctx, stream)
	})

	s.mirrors = startMirrors(t, s.disks, s.told, n, map[string][]peer.ID{"a": {"a1"}}, func(c *MirrorsConfig) {
		c.Standby, c.LocalVoters, c.Certified = true, func() []peer.ID {
			return []peer.ID{
				"fellow",
			}
		}, func(string) int64 { return s.certified.Load() }
	})

	synctest.Wait()
	return s
}

func (s *standingBy) close(t *testing.T) {
	t.Helper()
	closeMirrors(t, s.mirrors)
	closeMirrors(t, s.leading)
	if told := s.told.told(); len(told) != 0 {
		t.Errorf("somebody was blamed: %+v", told[0])
	}
}

// TestMirrorsThatStandBy checks that standbys are opened when something is certified, and updated from another voter of
// their region. From time to time, they are also updated without a new certificate. When they stop being standbys, they
// follow their regions.
func TestMirrorsThatStandBy(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		s := newStandingBy(t, n)
		a := s.mirrors.Of("a")
		pass(time.Minute)
		if opened, _ := s.disks.count("a"); opened != 0 || a.Status().Open || !a.Status().Standby || s.leading.Of("a").Status().Standby {
			t.Fatalf("opened %d times though nothing is attested: %+v", opened, a.Status())
		}
		s.certified.Store(s.o.m.Size())
		pass(time.Second)
		mirrored(t, s.o, a)
		s.o.grow(5).seal()
		pass(time.Minute)
		if got := a.Status().Size; got == s.o.m.Size() {
			t.Fatalf("it follows, though it stands by: %+v, fellow %d, a1 %d",
				a.Status(), n.opened("fellow"), n.opened("a1"))
		}
		pass(2 * time.Minute)
		mirrored(t, s.o, a)
		if n.opened("a1") != 1 || n.opened("fellow") < 2 {
			t.Fatalf("%d streams from the region, %d from the fellow", n.opened("a1"), n.opened("fellow"))
		}

		s.mirrors.SetStandby(false)
		pass(time.Second)
		s.o.grow(5).seal()
		synctest.Wait()
		mirrored(t, s.o, a)
		if st := a.Status(); st.Standby || !st.Following || n.opened("a1") != 2 {
			t.Fatalf("%d streams from the region, and it is %+v", n.opened("a1"), st)
		}
		s.mirrors.SetStandby(true)
		pass(time.Second)
		s.o.grow(5).seal()
		pass(time.Second)
		if st := a.Status(); st.Size == s.o.m.Size() || st.Following {
			t.Fatalf("it goes on following: %+v", st)
		}
		s.certified.Store(s.o.m.Size())
		pass(time.Second)
		mirrored(t, s.o, a)
		if opened, discarded := s.disks.count("a"); opened != 3 || discarded != 0 {
			t.Errorf("opened %d times, discarded %d times", opened, discarded)
		}
		s.close(t)
	})
}

// TestAByzantineFellow checks that a standby then fetches entries from the copied region, which is not blamed.
func TestAByzantineFellow(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		s := newStandingBy(t, n)
		s.certified.Store(s.o.m.Size())
		pass(time.Second)
		s.byzantine.Store(true)
		s.o.grow(5).seal()
		s.certified.Store(s.o.m.Size())
		pass(time.Minute)
		if s.lies == 0 {
			t.Fatal("nothing was altered")
		}

		mirrored(t, s.o, s.mirrors.Of("a"))
		if n.opened("a1") < 2 {
			t.Error("the region was not asked")
		}
		s.close(t)
	})
}

// TestAMirrorThatCannotBeReadStandingBy checks that a standby is checked after a read error, and then continues.
func TestAMirrorThatCannotBeReadStandingBy(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		s := newStandingBy(t, n)
		s.certified.Store(s.o.m.Size())
		pass(time.Second)
		s.mirrors.Of("a").Suspect(errors.New("a bad block"))
		s.o.grow(5).seal()
		s.certified.Store(s.o.m.Size())
		pass(2 * time.Second)
		mirrored(t, s.o, s.mirrors.Of("a"))
		if opened, discarded := s.disks.count("a"); opened != 2 || discarded != 0 {
			t.Errorf("opened %d times, discarded %d times", opened, discarded)
		}
		s.close(t)
	})
}

// TestAStandbyWhoseDiskFails checks that a standby says why it cannot be opened, tries less and less often, and catches
// up afterward.
func TestAStandbyWhoseDiskFails(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		s := newStandingBy(t, n)
		s.disks.set(func() { s.disks.openErr["a"] = errors.New("too many open files") })
		s.certified.Store(s.o.m.Size())
		pass(10 * reopenMax)
		st := s.mirrors.Of("a").Status()
		if opened, _ := s.disks.count("a"); opened < 5 || opened > 40 || !strings.Contains(st.Error, "too many open files") {
			t.Errorf("opened %d times, want 5 to 40; the status must have the cause: %+v", opened, st)
		}

		s.disks.set(func() { clear(s.disks.openErr) })
		pass(2 * reopenMax)
		mirrored(t, s.o, s.mirrors.Of("a"))
		s.close(t)
	})
}

// TestMirrorsAreServed checks who may get the mirror of another region's ledger: only voters of this region. Its
// origin needs an operator's approval.
func TestMirrorsAreServed(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		s := newStandingBy(t, n)
		fed := s.disks.fed
		for _, c := range []struct {
			from   peer.ID
			region string
			ok     bool
		}{
			{peerOf(t, fed, "b", 1), "a", true},
			{peerOf(t, fed, "b", 1), "b", true},
			{peerOf(t, fed, "b", 1), "c", false},
			{peerOf(t, fed, "a", 0), "a", false},
			{peerOf(t, fed, "a", 0), "b", true},
			{"stranger", "a", false},
		} {
			_, err := s.server.sourceFor(c.from, c.region)
			var no *refusalError
			if (err == nil) != c.ok || !c.ok && (!errors.As(err, &no) || no.code != refusedRegion) {
				t.Errorf("the ledger of %s for %v: %v", c.region, c.from, err)
			}
		}

		s.close(t)
	})
}
