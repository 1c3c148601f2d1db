package follow

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
)

// TestMirror_StaysReadableWhilePaused checks that a paused mirror does not grow, can still be read, and catches up
// afterward.
func TestMirror_StaysReadableWhilePaused(t *testing.T) {
	for _, standby := range []bool{false, true} {
		runInMesh(t, func(t *testing.T, n *mesh) {
			o := newOriginNow(t, openFed()).grow(20).seal()
			n.add("a1", handlerFor(o.server()))
			size := func() int64 { return int64(len(o.entries())) }
			var full atomic.Bool
			s := startMirrors(t, newMirrorStores(openFed()), &foreignRecorder{}, n, map[string][]peer.ID{"a": {"a1"}}, func(c *MirrorsConfig) {
				c.Standby, c.LocalVoters, c.Certified = standby, func() []peer.ID { return nil }, func(string) int64 { return size() }
				c.Pause = func(string) string {
					if full.Load() {
						return "the disk is full"
					}
					return ""
				}
			})

			after := func(d time.Duration) MirrorStatus {
				<-time.After(d)
				synctest.Wait()
				return s.Of("a").Status()
			}

			before := after(time.Second)
			if before.Size != size() {
				t.Fatalf("standby %v: the mirror has %d of %d entries", standby, before.Size, size())
			}

			full.Store(true)
			after(2 * pauseCheckInterval)
			o.grow(30).seal()
			if st := after(3 * pauseCheckInterval); st.Size != before.Size || st.Paused != "the disk is full" || !st.Open {
				t.Errorf("standby %v: while paused: %+v", standby, st)
			}
			if err := s.Of("a").Read(func(*fsm.View) error { return nil }); err != nil {
				t.Errorf("standby %v: a paused mirror cannot be read: %v", standby, err)
			}

			if st := after(2 * time.Minute); st.Staleness() < 2*time.Minute {
				t.Errorf("standby %v: after a pause of two minutes, it is out of date by %v", standby, st.Staleness())
			}

			s.SetStandby(!standby) // leadership changes; a paused mirror must not delay the others, or the shutdown
			if st := after(3 * pauseCheckInterval); st.Size != before.Size || st.Paused != "the disk is full" {
				t.Errorf("standby %v: while paused in the other mode: %+v", standby, st)
			}

			s.SetStandby(standby)
			after(pauseCheckInterval)
			full.Store(false)
			if st := after(3 * pauseCheckInterval); st.Size != size() || st.Paused != "" || st.Rebuilt != 0 {
				t.Errorf("standby %v: afterward: %+v, want %d entries", standby, st, size())
			} else if st.Staleness() > time.Minute {
				t.Errorf("standby %v: afterward, it is out of date by %v", standby, st.Staleness())
			}
			closeMirrors(t, s)
		})
	}
}

// TestMirror_DiscardsDamagedStoreWhilePaused checks that a damaged mirror is discarded while mirrors are paused for
// lack of disk space.
func TestMirror_DiscardsDamagedStoreWhilePaused(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		d := newMirrorStores(openFed())
		d.openErr["a"] = ErrMirrorUnusable
		s := startMirrors(t, d, &foreignRecorder{}, n, map[string][]peer.ID{"a": {"a1"}}, func(c *MirrorsConfig) {
			c.Pause = func(string) string {
				if _, discarded := d.count("a"); discarded > 0 {
					return ""
				}
				return "the disk is full"
			}
		})

		<-time.After(3 * pauseCheckInterval)
		synctest.Wait()
		if _, discarded := d.count("a"); discarded == 0 {
			t.Errorf("the mirror is still there: %+v", s.Of("a").Status())
		}
		closeMirrors(t, s)
	})
}
