package follow

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/test/kit/metricstest"
)

// voters makes the peers voters whose names begin with "v".
func voters(n *mesh) func(*Config) {
	return func(c *Config) {
		c.Voters = func() []peer.ID {
			return slices.DeleteFunc(n.list(), func(p peer.ID) bool { return !strings.HasPrefix(string(p), "v") })
		}
	}
}

// cutOff creates a region with three unreachable voters.
func cutOff(n *mesh) {
	for _, v := range []peer.ID{"v1", "v2", "v3"} {
		n.add(v, nil)
	}
}

func back(n *mesh, o *origin) {
	for _, v := range []peer.ID{"v1", "v2", "v3"} {
		n.add(v, serves(o.server()))
	}
}

// TestAByzantineMemberDoesNotKeepAnother lets a member follow another member, because it reaches no voter. The other
// one sends an entry with an invalid signature. The member must refuse it and return to the voters.
func TestAByzantineMemberDoesNotKeepAnother(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		honest, liar := newOrigin(t, fed, "a").grow(50), newOrigin(t, fed, "a").grow(50).badlySigned()
		cutOff(n)
		n.add("m1", serves(liar.server()))
		r := start(t, fed, n, voters(n))
		pass(5 * time.Second)
		if r.replica.Size() != 51 || !strings.Contains(r.f.Status().Refused, errSignature.Error()) {
			t.Fatalf("%d entries were taken: %+v", r.replica.Size(), r.f.Status())
		}

		back(n, honest)
		pass(15 * time.Second)
		honest.grow(2).seal()
		pass(time.Second)
		sameAs(t, honest, r.replica)
		_ = r.stop()
	})
}

// TestAnHourWithoutVoters lets a member follow another one, and checks that it returns within two minutes after a voter
// answers. It must then detect entries that the region never committed, even if their signatures are valid.
func TestAnHourWithoutVoters(t *testing.T) {
	for name, c := range map[string]struct {
		neighbor func(o *origin) *origin
		misled   bool
	}{
		"an honest neighbor": {func(o *origin) *origin { return o.grow(50).seal().grow(5) }, false},
		"a forged entry": {func(o *origin) *origin {
			o.grow(50).seal().grow(5).opened = 1000
			return o.grow(1)
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, n *mesh) {
				fed := openFed()
				honest, neighbor := newOrigin(t, fed, "a").grow(50).seal().grow(5), c.neighbor(newOrigin(t, fed, "a"))
				cutOff(n)
				n.add("m1", serves(neighbor.server()))
				r := start(t, fed, n, voters(n))
				pass(time.Hour)
				sameAs(t, neighbor, r.replica)
				if s := r.f.Status(); s.Peer != "m1" || s.Votes || !slices.Equal(r.f.Suspects(), []peer.ID{"m1"}) {
					t.Fatalf("it follows %+v, suspects %v", s, r.f.Suspects())
				}
				if tries := n.opened("v1"); tries < 30 || tries > 120 {
					t.Errorf("a voter was tried %d times in an hour", tries)
				}

				back(n, honest.grow(5))
				if !c.misled {
					pass(voterProbeMax)
					sameAs(t, honest, r.replica)
					if s := r.f.Status(); s.Peer != "v1" || !s.Votes || len(r.f.Suspects()) != 0 {
						t.Errorf("it follows %+v, suspects %v", s, r.f.Suspects())
					}
					_ = r.stop()
					return
				}

				if err := <-r.done; !errors.Is(err, ErrForked) || !strings.Contains(err.Error(), "2 of 3") {
					t.Fatalf("stopped with %v", err)
				}

				again := start(t, fed, n, voters(n), func(c *Config) { c.Suspects = r.f.Suspects() })
				pass(time.Second)
				sameAs(t, honest, again.replica)
				_ = again.stop()
			})
		})
	}
}

// TestAMemberThatWithholdsIsLeft has a peer that sends valid entries but withholds newer ones, or sends them very
// slowly.
func TestAMemberThatWithholdsIsLeft(t *testing.T) {
	for _, trickles := range []bool{false, true} {
		bubble(t, func(t *testing.T, n *mesh) {
			fed := openFed()
			honest, old := newOrigin(t, fed, "a").grow(50), newOrigin(t, fed, "a").grow(50)
			for range 50 {
				honest.grow(1)
			}

			cutOff(n)
			n.add("m1", serves(old.server()))
			n.add("m2", serves(honest.server()))
			r := start(t, fed, n, voters(n))
			pass(time.Minute)
			if s := r.f.Status(); s.Peer != "m1" {
				t.Fatalf("it follows %+v", s)
			}

			r.f.Expect(honest.m.Size()) // learned from a certificate
			for range 12 {
				if trickles {
					old.grow(1)
				}
				pass(5 * time.Second)
			}

			sameAs(t, honest, r.replica)
			if got := metricstest.Count(t, r.f.metrics.peersLeft.WithLabelValues(reasonStale)); got != 1 {
				t.Errorf("peers were left %v times for being stale", got)
			}
			_ = r.stop()
		})
	}
}

// TestARemovedVoterIsNotTakenAtItsWord checks that a peer loses the trust of a voter when it is removed, even while it
// is followed.
func TestARemovedVoterIsNotTakenAtItsWord(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOrigin(t, fed, "a").grow(50)
		n.add("v1", serves(o.server()))
		votes := []peer.ID{"v1"}
		r := start(t, fed, n, func(c *Config) { c.Voters = func() []peer.ID { return votes } })
		pass(time.Second)
		votes = []peer.ID{"v2"}
		o.badlySigned()
		pass(time.Minute)
		if r.replica.Size() != 51 || !strings.Contains(r.f.Status().Refused, errSignature.Error()) {
			t.Errorf("%d entries were taken: %+v", r.replica.Size(), r.f.Status())
		}
		_ = r.stop()
	})
}
