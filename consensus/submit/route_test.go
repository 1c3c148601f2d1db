package submit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	lpnet "github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peerstore"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testhosts"
)

// A voter relays a few proofs for a node without Raft. If there are many, it names the leader, which the node then
// remembers.
func TestRoute_VoterRelaysFewProofsThenHintsLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for connected := range 5 {
			c := newTestCluster(t, 5, 1, func(cfg *Config) {
				cfg.retryBase = time.Minute
				cfg.retryMax = time.Minute
				cfg.retryTimeout = 30 * time.Second
			})

			c.setLeader(4)
			host, readReplica := c.Nodes[5].Host, c.queues[5]
			c.connectOnly(t, 5, connected)
			submit := func(proofs, calls, connections int) {
				t.Helper()
				before := c.counters[5].callsStarted.Load()
				outcomes, err := readReplica.Submit(t.Context(), c.newProofs(proofs))
				if err != nil || len(outcomes) != proofs || outcomes[0].Reject != nil {
					t.Fatalf("%d outcomes of %d, %v", len(outcomes), proofs, err)
				}
				if n, to := c.counters[5].callsStarted.Load()-before, len(host.Network().Peers()); n != int64(calls) || to != connections {
					t.Errorf("%d proofs took %d calls, want %d, and it is connected to %d voters, want %d",
						proofs, n, calls, to, connections)
				}
			}

			submit(1, 1, 1)
			submit(relayedMax, 1, 1)
			if connected == 4 {
				submit(relayedMax+1, 1, 1)
				continue
			}

			submit(relayedMax+1, 2, 2) // without a pause between the calls
			submit(1, 1, 2)
			if n := c.counters[connected].callsStarted.Load(); n != 2 {
				t.Errorf("its voter passed on %d times, want 2", n)
			}
		}
	})
}

// If a voter hangs but keeps its connections, its read replicas must try another voter in time, and then prefer that
// one.
func TestRoute_ReadReplicaAvoidsUnresponsiveVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 5, 1, func(cfg *Config) { cfg.retryTimeout, cfg.attemptTimeout = 4*time.Second, 10*time.Second })
		c.setLeader(4)
		c.connectOnly(t, 5, 0)
		var asked atomic.Int32
		c.Nodes[0].Host.SetStreamHandler(p2p.ProtocolSubmit, func(lpnet.Stream) { asked.Add(1) })
		for range 8 {
			if _, err := c.queues[5].Submit(t.Context(), c.newProofs(1)); err != nil {
				t.Fatal(err)
			}
		}

		if n := asked.Load(); n != 1 {
			t.Errorf("the silent voter was asked %d times, want once", n)
		}
	})
}

func TestRoute_ReadReplicaFollowsLeaderChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 3, 1, nil)
		c.setLeader(1)
		for range 2 {
			if _, err := c.queues[3].Submit(t.Context(), c.newProofs(relayedMax+1)); err != nil {
				t.Fatal(err)
			}
		}

		c.setLeader(2)
		if _, err := c.queues[3].Submit(t.Context(), c.newProofs(1)); err != nil {
			t.Fatalf("after a change of leader: %v", err)
		}
	})
}

// A hint must not be followed if it names a node that is not a voter.
func TestRoute_IgnoresLeaderHintForNonVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 3, 2, nil)
		for name, hint := range map[string]string{
			"a read replica": c.Nodes[4].ID().String(),
			"nobody":         "",
			"garbage":        "\x00\xff",
		} {
			if got := c.queues[3].leaderHint((&wireFailure{Code: failNotLeader, Leader: hint}).toError()); got != "" {
				t.Errorf("%s: hint %v was taken", name, got)
			}
		}

		if got := c.queues[3].leaderHint((&wireFailure{Code: failNotLeader, Leader: c.Nodes[1].ID().String()}).toError()); got != c.Nodes[1].ID() {
			t.Errorf("a voter named as the leader was not believed, but %v", got)
		}
	})
}

func TestRoute_RetriesOnNextLeader(t *testing.T) {
	notLeader := fmt.Errorf("%w: %w", region.ErrNotCommitted, region.ErrNotLeader)
	for _, from := range []int{0, 1} {
		for name, first := range map[string]error{
			"not leader": notLeader, "unknown": region.ErrUnknownOutcome,
			"clock off": fmt.Errorf("%w: %w", region.ErrNotCommitted, region.ErrClockOff),
		} {
			t.Run(fmt.Sprintf("%s, node %d", name, from), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newTestCluster(t, 3, 0, nil)
					c.setLeader(0)
					c.regions[0].setProposeHook(func(context.Context, int) error {
						c.setLeader(2)
						return first
					})
					raw := c.newProofs(2)
					outcomes, err := c.queues[from].Submit(t.Context(), raw)
					if err != nil || len(outcomes) != 2 {
						t.Fatalf("%d outcomes, %v", len(outcomes), err)
					}

					again := c.regions[2].proposedEntries()
					if len(again) == 0 || !bytes.Equal(again[0][1].Canonical(), raw[1]) {
						t.Errorf("the second leader got %v, not the same bytes", again)
					}
				})
			})
		}
	}
}

func TestRoute_GivesUpWithCorrectOutcome(t *testing.T) {
	unavailable := fmt.Errorf("%w: %w", region.ErrNotCommitted, region.ErrNotBootstrapped)
	for name, test := range map[string]struct {
		propose func(ctx context.Context, call int) error
		want    error
		not     error
	}{
		"never leads": {
			func(context.Context, int) error { return unavailable }, region.ErrNotCommitted, region.ErrUnknownOutcome,
		},
		"always unknown": {
			func(context.Context, int) error { return region.ErrUnknownOutcome }, region.ErrUnknownOutcome,
			region.ErrNotCommitted,
		},
		"once unknown, then not": {func(_ context.Context, call int) error {
			if call == 1 {
				return region.ErrUnknownOutcome
			}
			return unavailable
		}, region.ErrUnknownOutcome, region.ErrNotCommitted},
	} {
		for _, from := range []int{0, 1} {
			t.Run(fmt.Sprintf("%s, node %d", name, from), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newTestCluster(t, 3, 0, func(cfg *Config) { cfg.retryTimeout = 150 * time.Millisecond })
					c.setLeader(0)
					c.regions[0].setProposeHook(test.propose)
					began := time.Now()
					_, err := c.queues[from].Submit(t.Context(), c.newProofs(1))
					check.ErrorIs(t, err, test.want)
					mustNotMatch(t, err, test.not)
					if test.want == region.ErrUnknownOutcome { //nolint:errorlint // identifies the row of the table
						mustNotMatch(t, err, region.ErrNotCommitted)
					}
					if took := time.Since(began); took > 2*time.Second {
						t.Errorf("gave up after %v", took)
					}
				})
			})
		}
	}
}

func TestRoute_VoterWithoutLeaderDoesNotForward(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 3, 0, func(cfg *Config) { cfg.retryTimeout = 50 * time.Millisecond })
		_, err := c.queues[0].Submit(t.Context(), c.newProofs(1))
		check.ErrorIs(t, err, region.ErrNotCommitted)
		if n := c.counters[0].callsStarted.Load(); n != 0 {
			t.Errorf("a voter asked others %d times instead of waiting for its own Raft", n)
		}
	})
}

// If a leader fails during a commit, the outcome is unknown. Submitting again to the next leader determines it.
func TestRoute_SurvivesLeaderFailureDuringCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 3, 0, nil)
		c.setLeader(0)
		entered := make(chan struct{})
		c.regions[0].setProposeHook(func(context.Context, int) error {
			close(entered)
			<-t.Context().Done()
			return region.ErrUnknownOutcome
		})

		done := make(chan error, 1)
		raw := c.newProofs(1)
		go func() {
			_, err := c.queues[1].Submit(t.Context(), raw)
			done <- err
		}()
		<-entered
		c.setLeader(2)
		c.queues[0].Close()
		if err := c.Nodes[0].Host.Close(); err != nil {
			t.Fatal(err)
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if len(c.regions[2].proposedEntries()) != 1 {
			t.Errorf("the new leader was not asked")
		}
	})
}

// A caller must leave a leader that does not respond as soon as Raft knows another leader or none.
func TestRoute_LeavesUnresponsiveLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, none := range []bool{false, true} {
			c := newTestCluster(t, 3, 0, func(cfg *Config) { cfg.attemptTimeout, cfg.retryTimeout = time.Minute, time.Minute })
			c.setLeader(0)
			entered := make(chan struct{})
			c.regions[0].setProposeHook(func(context.Context, int) error {
				close(entered)
				<-t.Context().Done()
				return region.ErrUnknownOutcome
			})

			start, done := time.Now(), make(chan error, 1)
			go func() {
				_, err := c.queues[1].Submit(t.Context(), c.newProofs(1))
				done <- err
			}()
			<-entered
			if none {
				c.regions[1].knownLeader.Store(new(raft.ServerID))
				check.Eventually(t, 10*time.Second, "end of the call", func() bool {
					return c.counters[1].callsEnded.Load() > 0
				})
			}

			c.setLeader(2)
			c.regions[1].knownLeader.Store(nil)
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			if took := time.Since(start); took > 10*time.Second {
				t.Errorf("the silent leader was waited for %v", took)
			}
		}
	})
}

// A machine that is down does not even refuse a connection. Proofs must go to the next leader as soon as there is one.
func TestRoute_StopsDialingDeadLeader(t *testing.T) {
	check.E2E(t)

	c := newTestClusterOn(t, testhosts.New(t, 3, 0), nil)
	silent, err := net.ListenPacket("udp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()

	gone := c.Nodes[2]
	if err := errors.Join(c.queues[2].Close(), gone.Host.Close()); err != nil {
		t.Fatal(err)
	}

	_, port, _ := net.SplitHostPort(silent.LocalAddr().String())
	peers := c.Nodes[0].Host.Peerstore()
	peers.ClearAddrs(gone.ID())
	peers.AddAddr(gone.ID(), ma.StringCast("/ip4/127.0.0.1/udp/"+port+"/quic-v1"), peerstore.PermanentAddrTTL)
	c.setLeader(2)
	time.AfterFunc(200*time.Millisecond, func() { c.setLeader(1) })
	began := time.Now()
	if _, err := c.queues[0].Submit(t.Context(), c.newProofs(1)); err != nil || check.TooSlow(time.Since(began), 2*time.Second) { // a dial takes 5 s to fail
		t.Errorf("after %v: %v", time.Since(began), err)
	}
	if len(c.regions[1].proposedEntries()) != 1 {
		t.Error("the new leader was not asked")
	}
}
