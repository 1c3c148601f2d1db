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

// withNamedVoters configures the follower to treat the peers whose names begin with "v" as voters.
func withNamedVoters(n *mesh) func(*Config) {
	return func(c *Config) {
		c.Voters = func() []peer.ID {
			return slices.DeleteFunc(n.list(), func(p peer.ID) bool { return !strings.HasPrefix(string(p), "v") })
		}
	}
}

// disconnectVoters adds the voters v1, v2 and v3 to the mesh as unreachable peers.
func disconnectVoters(n *mesh) {
	for _, v := range []peer.ID{"v1", "v2", "v3"} {
		n.add(v, nil)
	}
}

// reconnectVoters makes the voters v1, v2 and v3 serve the ledger of o.
func reconnectVoters(n *mesh, o *origin) {
	for _, v := range []peer.ID{"v1", "v2", "v3"} {
		n.add(v, handlerFor(o.server()))
	}
}

// TestFollower_RejectsBadSignatureFromReadReplica lets a read replica follow another read replica, because it reaches
// no voter. The other one sends an entry with an invalid signature. The read replica must refuse it and return to the
// voters.
func TestFollower_RejectsBadSignatureFromReadReplica(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		honest, liar := newOrigin(t, fed, "a").grow(50), newOrigin(t, fed, "a").grow(50).appendBadSignature()
		disconnectVoters(n)
		n.add("r1", handlerFor(liar.server()))
		r := startFollower(t, fed, n, withNamedVoters(n))
		advanceClock(5 * time.Second)
		if r.replica.Size() != 51 || !strings.Contains(r.follower.Status().Refused, errSignature.Error()) {
			t.Fatalf("%d entries were taken: %+v", r.replica.Size(), r.follower.Status())
		}

		reconnectVoters(n, honest)
		advanceClock(15 * time.Second)
		honest.grow(2).seal()
		advanceClock(time.Second)
		wantSameLedger(t, honest, r.replica)
		_ = r.stop()
	})
}

// TestFollower_ReturnsToVotersAfterOutage lets a read replica follow another one, and checks that it returns within two
// minutes after a voter responds. It must then detect entries that the region never committed, even if their signatures
// are valid.
func TestFollower_ReturnsToVotersAfterOutage(t *testing.T) {
	for name, c := range map[string]struct {
		neighbor func(o *origin) *origin
		misled   bool
	}{
		"an honest neighbor": {func(o *origin) *origin { return o.grow(50).seal().grow(5) }, false},
		"a forged entry": {func(o *origin) *origin {
			o.grow(50).seal().grow(5).sessions = 1000
			return o.grow(1)
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			runInMesh(t, func(t *testing.T, n *mesh) {
				fed := openFed()
				honest, neighbor := newOrigin(t, fed, "a").grow(50).seal().grow(5), c.neighbor(newOrigin(t, fed, "a"))
				disconnectVoters(n)
				n.add("r1", handlerFor(neighbor.server()))
				r := startFollower(t, fed, n, withNamedVoters(n))
				advanceClock(time.Hour)
				wantSameLedger(t, neighbor, r.replica)
				if s := r.follower.Status(); s.Peer != "r1" || s.PeerIsVoter || !slices.Equal(r.follower.Suspects(), []peer.ID{"r1"}) {
					t.Fatalf("it follows %+v, suspects %v", s, r.follower.Suspects())
				}
				if tries := n.streamsOpened("v1"); tries < 30 || tries > 120 {
					t.Errorf("a voter was tried %d times in an hour", tries)
				}

				reconnectVoters(n, honest.grow(5))
				if !c.misled {
					advanceClock(voterProbeMax)
					wantSameLedger(t, honest, r.replica)
					if s := r.follower.Status(); s.Peer != "v1" || !s.PeerIsVoter || len(r.follower.Suspects()) != 0 {
						t.Errorf("it follows %+v, suspects %v", s, r.follower.Suspects())
					}
					_ = r.stop()
					return
				}

				if err := <-r.done; !errors.Is(err, ErrForked) || !strings.Contains(err.Error(), "2 of 3") {
					t.Fatalf("stopped with %v", err)
				}

				again := startFollower(t, fed, n, withNamedVoters(n), func(c *Config) { c.Suspects = r.follower.Suspects() })
				advanceClock(time.Second)
				wantSameLedger(t, honest, again.replica)
				_ = again.stop()
			})
		})
	}
}

// TestFollower_LeavesWithholdingPeer has a peer that sends valid entries but withholds newer ones, or sends them very
// slowly.
func TestFollower_LeavesWithholdingPeer(t *testing.T) {
	for _, trickles := range []bool{false, true} {
		runInMesh(t, func(t *testing.T, n *mesh) {
			fed := openFed()
			honest, old := newOrigin(t, fed, "a").grow(50), newOrigin(t, fed, "a").grow(50)
			for range 50 {
				honest.grow(1)
			}

			disconnectVoters(n)
			n.add("r1", handlerFor(old.server()))
			n.add("r2", handlerFor(honest.server()))
			r := startFollower(t, fed, n, withNamedVoters(n))
			advanceClock(time.Minute)
			if s := r.follower.Status(); s.Peer != "r1" {
				t.Fatalf("it follows %+v", s)
			}

			r.follower.Expect(honest.machine.Size()) // learned from a certificate
			for range 12 {
				if trickles {
					old.grow(1)
				}
				advanceClock(5 * time.Second)
			}

			wantSameLedger(t, honest, r.replica)
			if got := metricstest.Count(t, r.follower.metrics.peersLeft.WithLabelValues(reasonStale)); got != 1 {
				t.Errorf("peers were left %v times for being stale", got)
			}
			_ = r.stop()
		})
	}
}

// TestFollower_DistrustsRemovedVoter checks that a peer loses the trust of a voter when it is removed, even while it
// is followed.
func TestFollower_DistrustsRemovedVoter(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOrigin(t, fed, "a").grow(50)
		n.add("v1", handlerFor(o.server()))
		votes := []peer.ID{"v1"}
		r := startFollower(t, fed, n, func(c *Config) { c.Voters = func() []peer.ID { return votes } })
		advanceClock(time.Second)
		votes = []peer.ID{"v2"}
		o.appendBadSignature()
		advanceClock(time.Minute)
		if r.replica.Size() != 51 || !strings.Contains(r.follower.Status().Refused, errSignature.Error()) {
			t.Errorf("%d entries were taken: %+v", r.replica.Size(), r.follower.Status())
		}
		_ = r.stop()
	})
}

// A liar's claim of pruning has started a survey, and the voter has failed once since.
func TestChoosePeer_RetriesVoterWhileReplicasMayNotBeChosen(t *testing.T) {
	f := &Follower{history: newPeerHistory(avoidFor), pruneSurvey: pruneSurvey{"liar": 1 << 62, "voter": 0}}
	f.cfg = Config{
		Host:      namedHost{id: "follower"},
		Peers:     func() []peer.ID { return []peer.ID{"voter", "liar", "replica"} },
		Voters:    func() []peer.ID { return []peer.ID{"voter"} },
		Connected: func(peer.ID) bool { return true },

		checkpoints: &checkpointTracker{},
	}

	f.choosePeer() // ends the survey
	if got, _ := f.choosePeer(); got != "voter" {
		t.Errorf("the follower chooses %q, want the voter", got)
	}
}
