package follow

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
)

// trickleEntries serves the true ledger, n entries every 4 s.
func trickleEntries(o *origin, n int) handler {
	return relay(handlerFor(o.server()), func(f *frame, out io.Writer) bool {
		if f.Kind != frameEntries {
			return true
		}

		for part, rest := *f, f.Entries; len(rest) > 0; part.First, part.Root = part.First+int64(len(part.Entries)), nil {
			part.Entries, rest = rest[:min(n, len(rest))], rest[min(n, len(rest)):]
			if p2p.WriteMessage(out, FrameBytesMax, &part) != nil {
				break
			}
			<-time.After(4 * time.Second)
		}

		return false
	})
}

// TestMirror_LeavesPeerThatMissesSignedCheckpoint: two thieves come first in the list of peers. All that
// they send passes replay.
func TestMirror_LeavesPeerThatMissesSignedCheckpoint(t *testing.T) {
	for name, thief := range map[string]func(o *origin) handler{
		"an old ledger":           func(o *origin) handler { return handlerFor(o.fork(5).server()) },
		"a shorter forged ledger": func(o *origin) handler { return handlerFor(o.fork(5).grow(3).server()) },
		"a longer forged ledger":  func(o *origin) handler { return handlerFor(o.fork(5).grow(int(o.machine.Size())).server()) },
		"a trickle":               func(o *origin) handler { return trickleEntries(o, 10) },
		"no seals": func(o *origin) handler {
			return relay(handlerFor(o.server()), func(f *frame, _ io.Writer) bool { return f.Kind != frameCheckpoint })
		},
		"an old ledger, and hangs up in time": func(o *origin) handler {
			old := handlerFor(o.fork(5).server())
			return func(ctx context.Context, s Stream) error {
				ctx, cancel := context.WithTimeout(ctx, reproduceTimeout-2*heartbeatInterval)
				defer cancel()
				return old(ctx, s)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			runInMesh(t, func(t *testing.T, n *mesh) {
				fed := openFed()
				o := newOriginNow(t, fed).grow(400).seal()
				peers := []peer.ID{"thief1", "thief2", "a1", "a2", "a3"}
				thiefHandler := thief(o)
				for i, p := range peers {
					if i < 2 {
						n.add(p, thiefHandler)
					} else {
						n.add(p, handlerFor(o.server()))
					}
				}

				s := startMirrors(t, newMirrorStores(fed), &foreignRecorder{}, n, map[string][]peer.ID{"a": peers})
				defer closeMirrors(t, s)

				c := s.Of("a")
				advanceClock(time.Second)
				if st := c.Status(); st.Peer != "thief1" || st.Checkpoint != nil {
					t.Fatalf("the mirror does not begin with the thief: %+v", st)
				}

				c.ExpectCheckpoint(o.lastCheckpoint())
				advanceClock(3 * reproduceTimeout)
				wantMirrored(t, o, c)
				if st := c.Status(); st.Checkpoint == nil || *st.Checkpoint.Checkpoint() != o.lastCheckpoint() || st.Blame != nil {
					t.Errorf("the mirror has not reproduced the checkpoint: %+v", st)
				}
			})
		})
	}
}

// TestMirror_KeepsHonestPeerDuringLongCatchUp: the only peer that runs needs several turns to reach the checkpoint.
// Afterward the mirror stays with it.
func TestMirror_KeepsHonestPeerDuringLongCatchUp(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOriginNow(t, fed).grow(400).seal()
		n.add("slow", trickleEntries(o, 10))
		s := startMirrors(t, newMirrorStores(fed), &foreignRecorder{}, n, map[string][]peer.ID{"a": {"slow", "down"}})
		defer closeMirrors(t, s)

		c := s.Of("a")
		c.ExpectCheckpoint(o.lastCheckpoint())
		advanceClock(170 * time.Second) // the entries take 164 s
		wantMirrored(t, o, c)
		turns := n.streamsOpened("slow")
		advanceClock(10 * reproduceTimeout)
		if turns < 2 || n.streamsOpened("slow") != turns {
			t.Errorf("%d streams until the checkpoint, and %d later; want several, and then no more",
				turns, n.streamsOpened("slow"))
		}
	})
}

func TestMirror_LeavesOnlySilentPeerThatOwesCheckpoint(t *testing.T) {
	for name, c := range map[string]struct {
		frames int64 // that the first peer still sends
		want   peer.ID
	}{
		"power fails before the entries": {0, "a2"},
		"power fails before the seal":    {1, "a2"},
		"a little slow":                  {100, "a1"},
	} {
		t.Run(name, func(t *testing.T) {
			runInMesh(t, func(t *testing.T, n *mesh) {
				fed := openFed()
				o := newOriginNow(t, fed).grow(5).seal()

				var framesLeft atomic.Int64
				framesLeft.Store(100)
				n.add("a1", relay(handlerFor(o.server()), func(*frame, io.Writer) bool {
					<-time.After(5 * time.Millisecond)
					return framesLeft.Add(-1) >= 0
				}))
				n.add("a2", handlerFor(o.server()))
				s := startMirrors(t, newMirrorStores(fed), &foreignRecorder{}, n, map[string][]peer.ID{"a": {"a1", "a2"}})
				defer closeMirrors(t, s)

				// The check for the first checkpoint comes right after the second one.
				mirror := s.Of("a")
				advanceClock(time.Second)
				mirror.ExpectCheckpoint(o.lastCheckpoint())
				advanceClock(checkpointSilenceMax - 2*time.Millisecond)
				framesLeft.Store(c.frames)
				mirror.ExpectCheckpoint(o.grow(1).seal().lastCheckpoint())

				advanceClock(2 * checkpointSilenceMax)
				wantMirrored(t, o, mirror)
				if st := mirror.Status(); st.Peer != c.want {
					t.Errorf("the mirror follows %q, want %q: %+v", st.Peer, c.want, st)
				}
			})
		})
	}
}

func TestMirror_ReachesPeersBeyondSilenceLimit(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOriginNow(t, fed).grow(5).seal()

		// The first frame of each stream takes longer than the limit.
		distant := func(ctx context.Context, s Stream) error {
			arrival := time.Now().Add(3 * checkpointSilenceMax)
			return relay(handlerFor(o.server()), func(*frame, io.Writer) bool {
				<-time.After(time.Until(arrival))
				return true
			})(ctx, s)
		}
		n.add("a1", distant)
		n.add("a2", distant)
		s := startMirrors(t, newMirrorStores(fed), &foreignRecorder{}, n, map[string][]peer.ID{"a": {"a1", "a2"}})
		defer closeMirrors(t, s)

		mirror := s.Of("a")
		for range 50 {
			mirror.ExpectCheckpoint(o.grow(1).seal().lastCheckpoint())
			advanceClock(100 * time.Millisecond)
		}
		if st := mirror.Status(); st.Checkpoint == nil || st.Checkpoint.Size != o.machine.Size() {
			t.Errorf("the mirror lags while checkpoints keep arriving: %+v", st)
		}
	})
}

func TestMirror_ResetsSilenceLimitAfterCheckpoint(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOriginNow(t, fed).grow(5).seal()
		n.add("a1", handlerFor(o.server()))
		n.add("a2", handlerFor(o.server()))
		s := startMirrors(t, newMirrorStores(fed), &foreignRecorder{}, n, map[string][]peer.ID{"a": {"a1", "a2"}})
		defer closeMirrors(t, s)

		mirror := s.Of("a")
		advanceClock(time.Second)

		// The mirror never reaches this checkpoint, as under load. Catching up would reset the limit too.
		ahead := o.lastCheckpoint()
		ahead.Size += 100

		// Leaving a peer doubles the limit, and the checkpoint from the next peer must undo that.
		for _, want := range []peer.ID{"a2", "a1"} {
			o.grow(1).seal()
			mirror.ExpectCheckpoint(ahead)
			advanceClock(checkpointSilenceMax * 3 / 2)
			if st := mirror.Status(); st.Peer != want {
				t.Fatalf("after a seal and then silence, the mirror follows %q, want %q: %+v", st.Peer, want, st)
			}
		}
	})
}
