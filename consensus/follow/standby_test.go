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

// standbyFixture is a voter of region b with standbys, next to a voter whose mirrors follow their regions.
type standbyFixture struct {
	origin        *origin
	recorder      *foreignRecorder
	leaderMirrors *Mirrors
	mirrors       *Mirrors
	stores        *mirrorStores
	certified     atomic.Int64
	byzantine     atomic.Bool // the other voter of region b changes log times
	tampered      int
	server        *Server // of the other voter
}

func peerOf(t *testing.T, fed *fsmtest.Federation, region string, voter int) peer.ID {
	t.Helper()
	id := p2p.PeerID(fed.Nodes[region][voter].Public())
	return id
}

func newStandbyFixture(t *testing.T, n *mesh) *standbyFixture {
	t.Helper()
	fed := openFed()
	s := &standbyFixture{origin: newOriginNow(t, fed).grow(20).seal(), recorder: &foreignRecorder{}, stores: newMirrorStores(fed)}
	n.add("a1", handlerFor(s.origin.server()))
	s.leaderMirrors = startMirrors(t, newMirrorStores(fed), s.recorder, n, map[string][]peer.ID{"a": {"a1"}})
	access := p2p.NewAccess(p2p.AccessConfig{Region: "b", Logger: discardLogger()})
	err := access.SetDocument(fed.Document)
	if err != nil {
		t.Fatal(err)
	}

	b := newOrigin(t, fed, "b")
	cfg := b.serverConfig()
	cfg.Access, cfg.Mirror = access, s.leaderMirrors.Source
	s.server = newServer(cfg)
	self := peerOf(t, fed, "b", 1)
	honest := func(ctx context.Context, stream Stream) error { return s.server.handleStream(ctx, self, stream) }
	liar := relay(honest, func(f *frame, _ io.Writer) bool {
		if len(f.Entries) > 0 && shiftLogTime(t, f, s.origin.machine.Size()-1, 1) {
			s.tampered++
		}
		return true
	})

	n.add("b1", func(ctx context.Context, stream Stream) error {
		if s.byzantine.Load() {
			return liar(ctx, stream)
		}
		return honest(ctx, stream)
	})

	s.mirrors = startMirrors(t, s.stores, s.recorder, n, map[string][]peer.ID{"a": {"a1"}}, func(c *MirrorsConfig) {
		c.Standby, c.LocalVoters, c.Certified = true, func() []peer.ID {
			return []peer.ID{
				"b1",
			}
		}, func(string) int64 { return s.certified.Load() }
	})

	synctest.Wait()
	return s
}

func (s *standbyFixture) close(t *testing.T) {
	t.Helper()
	closeMirrors(t, s.mirrors)
	closeMirrors(t, s.leaderMirrors)
	if alarms := s.recorder.refusals(); len(alarms) != 0 {
		t.Errorf("somebody was blamed: %+v", alarms[0])
	}
}

// TestStandby_UpdatesPeriodicallyAndSwitchesMode checks that standbys are opened when something is certified, and
// updated from another voter of their region. From time to time, they are also updated without a new certificate. When
// they stop being standbys, they follow their regions.
func TestStandby_UpdatesPeriodicallyAndSwitchesMode(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		s := newStandbyFixture(t, n)
		a := s.mirrors.Of("a")
		advanceClock(time.Minute)
		if opened, _ := s.stores.count("a"); opened != 0 || a.Status().Open || !a.Status().Standby || s.leaderMirrors.Of("a").Status().Standby {
			t.Fatalf("opened %d times though nothing is attested: %+v", opened, a.Status())
		}
		s.certified.Store(s.origin.machine.Size())
		advanceClock(time.Second)
		wantMirrored(t, s.origin, a)
		s.origin.grow(5).seal()
		advanceClock(time.Minute)
		if got := a.Status().Size; got == s.origin.machine.Size() {
			t.Fatalf("it follows, though it stands by: %+v, b1 %d, a1 %d",
				a.Status(), n.streamsOpened("b1"), n.streamsOpened("a1"))
		}
		advanceClock(2 * time.Minute)
		wantMirrored(t, s.origin, a)
		if n.streamsOpened("a1") != 1 || n.streamsOpened("b1") < 2 {
			t.Fatalf("%d streams from the region, %d from the local voter", n.streamsOpened("a1"), n.streamsOpened("b1"))
		}

		s.mirrors.SetStandby(false)
		advanceClock(time.Second)
		s.origin.grow(5).seal()
		synctest.Wait()
		wantMirrored(t, s.origin, a)
		if st := a.Status(); st.Standby || !st.Following || n.streamsOpened("a1") != 2 {
			t.Fatalf("%d streams from the region, and it is %+v", n.streamsOpened("a1"), st)
		}
		s.mirrors.SetStandby(true)
		advanceClock(time.Second)
		s.origin.grow(5).seal()
		advanceClock(time.Second)
		if st := a.Status(); st.Size == s.origin.machine.Size() || st.Following {
			t.Fatalf("it goes on following: %+v", st)
		}
		s.certified.Store(s.origin.machine.Size())
		advanceClock(time.Second)
		wantMirrored(t, s.origin, a)
		if opened, discarded := s.stores.count("a"); opened != 3 || discarded != 0 {
			t.Errorf("opened %d times, discarded %d times", opened, discarded)
		}
		s.close(t)
	})
}

// TestStandby_FallsBackToOriginAfterByzantineVoter checks that a standby then fetches entries from the mirrored region,
// which is not blamed.
func TestStandby_FallsBackToOriginAfterByzantineVoter(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		s := newStandbyFixture(t, n)
		s.certified.Store(s.origin.machine.Size())
		advanceClock(time.Second)
		s.byzantine.Store(true)
		s.origin.grow(5).seal()
		s.certified.Store(s.origin.machine.Size())
		advanceClock(time.Minute)
		if s.tampered == 0 {
			t.Fatal("nothing was altered")
		}

		wantMirrored(t, s.origin, s.mirrors.Of("a"))
		if n.streamsOpened("a1") < 2 {
			t.Error("the region was not asked")
		}
		s.close(t)
	})
}

// TestStandby_ReopensAfterReadError checks that a standby is checked after a read error, and then continues.
func TestStandby_ReopensAfterReadError(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		s := newStandbyFixture(t, n)
		s.certified.Store(s.origin.machine.Size())
		advanceClock(time.Second)
		s.mirrors.Of("a").ReportReadError(errors.New("a bad block"))
		s.origin.grow(5).seal()
		s.certified.Store(s.origin.machine.Size())
		advanceClock(2 * time.Second)
		wantMirrored(t, s.origin, s.mirrors.Of("a"))
		if opened, discarded := s.stores.count("a"); opened != 2 || discarded != 0 {
			t.Errorf("opened %d times, discarded %d times", opened, discarded)
		}
		s.close(t)
	})
}

// TestStandby_BacksOffAfterDiskFailure checks that a standby says why it cannot be opened, tries less and less often,
// and catches up afterward.
func TestStandby_BacksOffAfterDiskFailure(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		s := newStandbyFixture(t, n)
		s.stores.set(func() { s.stores.openErr["a"] = errors.New("too many open files") })
		s.certified.Store(s.origin.machine.Size())
		advanceClock(10 * reopenMax)
		st := s.mirrors.Of("a").Status()
		if opened, _ := s.stores.count("a"); opened < 5 || opened > 40 || !strings.Contains(st.Error, "too many open files") {
			t.Errorf("opened %d times, want 5 to 40; the status must have the cause: %+v", opened, st)
		}

		s.stores.set(func() { clear(s.stores.openErr) })
		advanceClock(2 * reopenMax)
		wantMirrored(t, s.origin, s.mirrors.Of("a"))
		s.close(t)
	})
}

// TestServer_ServesMirrorsOnlyToOwnRegion checks who may get the mirror of another region's ledger: only voters of this
// region. Its origin needs an operator's approval.
func TestServer_ServesMirrorsOnlyToOwnRegion(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		s := newStandbyFixture(t, n)
		fed := s.stores.fed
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
