package follow

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/checkpoint"
)

// lastCheckpoint returns the checkpoint of the origin's last seal.
func (o *origin) lastCheckpoint() checkpoint.Checkpoint {
	o.t.Helper()
	seal, err := fsm.Query(o.m, (*fsm.View).LastSeal)
	if err != nil {
		o.t.Fatal(err)
	}
	return *seal.Checkpoint()
}

// trickles serves the true ledger, n entries every 4 s.
func trickles(o *origin, n int) handler {
	return relay(serves(o.server()), func(f *frame, out io.Writer) bool {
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

// TestSecurityAMirrorLeavesAPeerThatDoesNotReproduceACheckpoint: two thieves come first in the list of peers. All that
// they send passes re-execution.
func TestSecurityAMirrorLeavesAPeerThatDoesNotReproduceACheckpoint(t *testing.T) {
	for name, thief := range map[string]func(o *origin) handler{
		"an old ledger":           func(o *origin) handler { return serves(o.fork(5).server()) },
		"a shorter forged ledger": func(o *origin) handler { return serves(o.fork(5).grow(3).server()) },
		"a longer forged ledger":  func(o *origin) handler { return serves(o.fork(5).grow(int(o.m.Size())).server()) },
		"a trickle":               func(o *origin) handler { return trickles(o, 10) },
		"no seals": func(o *origin) handler {
			return relay(serves(o.server()), func(f *frame, _ io.Writer) bool { return f.Kind != frameSeal })
		},
		"an old ledger, and hangs up in time": func(o *origin) handler {
			old := serves(o.fork(5).server())
			return func(ctx context.Context, s Stream) error {
				ctx, cancel := context.WithTimeout(ctx, reproduceTimeout-2*heartbeatInterval)
				defer cancel()
				return old(ctx, s)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, n *mesh) {
				fed := openFed()
				o := presentOrigin(t, fed).grow(400).seal()
				peers := []peer.ID{"thief1", "thief2", "a1", "a2", "a3"}
				steals := thief(o)
				for i, p := range peers {
					if i < 2 {
						n.add(p, steals)
					} else {
						n.add(p, serves(o.server()))
					}
				}

				s := startMirrors(t, newDisks(fed), &abroad{}, n, map[string][]peer.ID{"a": peers})
				defer closeMirrors(t, s)

				c := s.Of("a")
				pass(time.Second)
				if st := c.Status(); st.Peer != "thief1" || st.Seal != nil {
					t.Fatalf("the mirror does not begin with the thief: %+v", st)
				}

				c.ExpectCheckpoint(o.lastCheckpoint())
				pass(3 * reproduceTimeout)
				mirrored(t, o, c)
				if st := c.Status(); st.Seal == nil || *st.Seal.Checkpoint() != o.lastCheckpoint() || st.Blame != nil {
					t.Errorf("the mirror has not reproduced the checkpoint: %+v", st)
				}
			})
		})
	}
}

// TestALongCatchUpLosesNoHonestPeer: the only peer that runs needs several turns to reach the checkpoint. Afterward the
// mirror stays with it.
func TestALongCatchUpLosesNoHonestPeer(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := presentOrigin(t, fed).grow(400).seal()
		n.add("slow", trickles(o, 10))
		s := startMirrors(t, newDisks(fed), &abroad{}, n, map[string][]peer.ID{"a": {"slow", "down"}})
		defer closeMirrors(t, s)

		c := s.Of("a")
		c.ExpectCheckpoint(o.lastCheckpoint())
		pass(170 * time.Second) // the entries take 164 s
		mirrored(t, o, c)
		turns := n.opened("slow")
		pass(10 * reproduceTimeout)
		if turns < 2 || n.opened("slow") != turns {
			t.Errorf("%d streams until the checkpoint, and %d later; want several, and then no more",
				turns, n.opened("slow"))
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
			bubble(t, func(t *testing.T, n *mesh) {
				fed := openFed()
				o := presentOrigin(t, fed).grow(5).seal()

				var framesLeft atomic.Int64
				framesLeft.Store(100)
				n.add("a1", relay(serves(o.server()), func(*frame, io.Writer) bool {
					<-time.After(5 * time.Millisecond)
					return framesLeft.Add(-1) >= 0
				}))
				n.add("a2", serves(o.server()))
				s := startMirrors(t, newDisks(fed), &abroad{}, n, map[string][]peer.ID{"a": {"a1", "a2"}})
				defer closeMirrors(t, s)

				// The check for the first checkpoint comes right after the second one.
				mirror := s.Of("a")
				pass(time.Second)
				mirror.ExpectCheckpoint(o.lastCheckpoint())
				pass(checkpointSilenceMax - 2*time.Millisecond)
				framesLeft.Store(c.frames)
				mirror.ExpectCheckpoint(o.grow(1).seal().lastCheckpoint())

				pass(2 * checkpointSilenceMax)
				mirrored(t, o, mirror)
				if st := mirror.Status(); st.Peer != c.want {
					t.Errorf("the mirror follows %q, want %q: %+v", st.Peer, c.want, st)
				}
			})
		})
	}
}

func TestMirror_ReachesPeersBeyondSilenceLimit(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := presentOrigin(t, fed).grow(5).seal()

		// The first frame of each stream takes longer than the limit.
		distant := func(ctx context.Context, s Stream) error {
			arrival := time.Now().Add(3 * checkpointSilenceMax)
			return relay(serves(o.server()), func(*frame, io.Writer) bool {
				<-time.After(time.Until(arrival))
				return true
			})(ctx, s)
		}
		n.add("a1", distant)
		n.add("a2", distant)
		s := startMirrors(t, newDisks(fed), &abroad{}, n, map[string][]peer.ID{"a": {"a1", "a2"}})
		defer closeMirrors(t, s)

		mirror := s.Of("a")
		for range 50 {
			mirror.ExpectCheckpoint(o.grow(1).seal().lastCheckpoint())
			pass(100 * time.Millisecond)
		}
		if st := mirror.Status(); st.Seal == nil || st.Seal.Size != o.m.Size() {
			t.Errorf("the mirror lags while checkpoints keep arriving: %+v", st)
		}
	})
}

func TestMirror_ResetsSilenceLimitAfterSeal(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := presentOrigin(t, fed).grow(5).seal()
		n.add("a1", serves(o.server()))
		n.add("a2", serves(o.server()))
		s := startMirrors(t, newDisks(fed), &abroad{}, n, map[string][]peer.ID{"a": {"a1", "a2"}})
		defer closeMirrors(t, s)

		mirror := s.Of("a")
		pass(time.Second)

		// The mirror never reaches this checkpoint, as under load. Catching up would reset the limit too.
		ahead := o.lastCheckpoint()
		ahead.Size += 100

		// Leaving a peer doubles the limit, and the seal from the next peer must undo that.
		for _, want := range []peer.ID{"a2", "a1"} {
			o.grow(1).seal()
			mirror.ExpectCheckpoint(ahead)
			pass(checkpointSilenceMax * 3 / 2)
			if st := mirror.Status(); st.Peer != want {
				t.Fatalf("after a seal and then silence, the mirror follows %q, want %q: %+v", st.Peer, want, st)
			}
		}
	})
}
