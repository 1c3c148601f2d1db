package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/protocol/ping"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/memnet"
	"github.com/bizra/bizra/test/kit/check"
)

// replayLedger returns a state machine with a node's ledger.
func (w *testbed) replayLedger(t *testing.T, liar *world.Node) *fsm.Machine {
	t.Helper()
	m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: liar.Region, Own: w.Fed.Document})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = m.Close() })
	err = liar.Read(func(v *fsm.View) error {
		upTo := func(size int64) error {
			entries, err := v.Ledger().Entries(m.Size(), size, 1<<30)
			if err == nil && len(entries) > 0 {
				err = m.ApplyEntries(entries)
			}
			return err
		}

		for n := range v.CheckpointCount() {
			s, err := v.CheckpointAt(n)
			if err := errors.Join(err, upTo(s.Size), m.ApplyCheckpoint(s)); err != nil {
				return err
			}
		}

		size, err := v.Ledger().Size()
		return errors.Join(err, upTo(size))
	})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// appendForged adds a proof to a ledger, which a known agent has signed but the region never committed.
func (w *testbed) appendForged(t *testing.T, m *fsm.Machine, region, session string) {
	t.Helper()
	results, err := m.Apply([]fsm.Command{
		{Index: 1, Term: 1, Data: fsm.EncodeProofs(w.WallMillis(), [][]byte{w.SignSessionOpen(region, session)})},
	})
	if err != nil || !results[0].Receipts[0].Accepted() {
		t.Fatalf("forge a proof: %+v, %v", results, err)
	}
}

// refuseEntries makes a voter treat a read replica as if it were at capacity.
func (*testbed) refuseEntries(t *testing.T, voter, replica *world.Node) {
	t.Helper()
	serve := voter.Host.Handler(p2p.ProtocolEntries)
	voter.Host.SetStreamHandler(p2p.ProtocolEntries, func(s network.Stream) {
		if s.Conn().RemotePeer() == replica.ID {
			_ = s.ResetWithError(network.StreamRateLimited)
			return
		}
		serve(s)
	})
	check.NoError(t, voter.Host.Network().ClosePeer(replica.ID))
}

// isFollowing reports whether a read replica has a stream of entries from a node.
func isFollowing(replica, source *world.Node) bool {
	return slices.ContainsFunc(replica.Host.Network().ConnsToPeer(source.ID), func(c network.Conn) bool {
		return slices.ContainsFunc(c.GetStreams(), func(s network.Stream) bool {
			return s.Protocol() == p2p.ProtocolEntries && s.Stat().Direction == network.DirOutbound
		})
	})
}

// serveLedger makes a read replica serve another ledger than its own to another read replica.
func (w *testbed) serveLedger(t *testing.T, liar, to *world.Node, m *fsm.Machine, feed *follow.Feed) *follow.Server {
	t.Helper()
	everybody := func(peer.ID) (time.Time, error) { return time.Time{}, nil }
	access := p2p.NewAccess(p2p.AccessConfig{Region: liar.Region, ReadReplica: everybody})
	if err := access.SetDocument(w.Fed.Document); err != nil {
		t.Fatal(err)
	}

	srv := follow.Serve(follow.ServerConfig{
		Host:   liar.Host,
		Access: access,
		Region: liar.Region,
		Source: follow.Source{
			Feed: feed,
			Age:  func() time.Duration { return 0 }, Read: func(read func(*fsm.View) error) error {
				v, err := m.View()
				if err != nil {
					return err
				}
				return errors.Join(read(v), v.Close())
			},
		},
		Mirror: func(string) (follow.Source, bool) { return follow.Source{}, false },
		Logger: slog.New(slog.DiscardHandler),
	})
	if err := liar.Host.Network().ClosePeer(to.ID); err != nil { // an open stream would continue to send the true ledger
		t.Fatal(err)
	}
	return srv
}

func hasSession(n *world.Node, session string) bool {
	err := n.Read(func(v *fsm.View) error {
		_, err := v.Session(session)
		return err
	})
	return err == nil
}

// TestReadReplica_DetectsForgedLedger: a read replica whose voters are at capacity follows another read replica, which
// adds a proof that the region never committed. The region is idle, so no new certificate reveals this. A linearizable
// read never shows the forged proof. With or without reads, the read replica soon has its region's ledger again.
func TestReadReplica_DetectsForgedLedger(t *testing.T) {
	for name, reads := range map[string]bool{"reads": true, "no reads": false} {
		t.Run(name, func(t *testing.T) {
			if !reads {
				check.E2E(t)
			}

			withTestbed(t, func(c *world.Config) { c.Regions, c.ReadReplicas = 1, 2 }, func(t *testing.T, w *testbed) {
				replicas := w.Nodes("a")[3:]
				liar, victim := replicas[0], replicas[1]

				// Read replicas with different voters learn of each other through address exchanges with random peers,
				// usually within two minutes. The partition would stop the victim's exchanges.
				w.waitFor(t, time.Hour, "the read replicas to connect", func() bool {
					return victim.Host.Network().Connectedness(liar.ID) == network.Connected
				})

				last := w.mustSubmit(t, "a", 5)
				w.awaitAttested(t, 20*time.Second, "a", last)
				w.waitFor(t, 10*time.Second, "the read replicas to have it", func() bool {
					return hasSession(liar, "s5") && hasSession(victim, "s5")
				})
				forged := w.replayLedger(t, liar)
				w.appendForged(t, forged, "a", "forged")
				srv := w.serveLedger(t, liar, victim, forged, follow.NewFeed(forged.Size()))
				handlers := map[*world.Node]network.StreamHandler{}
				for _, voter := range w.Voters("a") {
					handlers[voter] = voter.Host.Handler(p2p.ProtocolEntries)
					w.refuseEntries(t, voter, victim)
				}
				w.waitFor(t, 5*time.Minute, "the read replica to be misled", func() bool { return hasSession(victim, "forged") })

				w.Partition("voters", func(from, to *world.Node) bool {
					return from == victim && to.Votes || from.Votes && to == victim
				})
				current := func() (shown bool, err error) {
					ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
					defer cancel()
					err = victim.Running().ReadCurrent(ctx, func(v *fsm.View) error {
						_, err := v.Session("forged")
						shown = err == nil
						return nil
					})
					return shown, err
				}

				w.sleepAndAudit(t, time.Minute)
				if shown, err := current(); shown || err == nil {
					t.Errorf("a linearizable read succeeded without a voter: %v", err)
				}

				for _, voter := range w.Voters("a") {
					voter.Host.SetStreamHandler(p2p.ProtocolEntries, handlers[voter])
				}
				w.Partition("voters", nil)
				healed := time.Now()
				w.waitFor(t, 5*time.Minute, "the read replica to have its region's ledger", func() bool {
					if reads {
						if shown, err := current(); shown {
							t.Fatalf("a linearizable read shows the forged proof: %v", err)
						}
					}
					return !hasSession(victim, "forged") && hasSession(victim, "s5")
				})

				t.Logf("the read replica had its region's ledger %v after it reached a voter",
					time.Since(healed).Round(time.Millisecond))
				w.mustSubmit(t, "a", 1)
				w.waitFor(t, 10*time.Second, "the read replica to follow", func() bool { return hasSession(victim, "s6") })
				if err := srv.Close(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// TestReadReplica_KeepsEntriesThatVotersLost: every voter loses its disk, and the region starts again. The read replica
// may have the last copy of the certified entries. It continues to serve them, and does not accept the region's new
// ledger.
func TestReadReplica_KeepsEntriesThatVotersLost(t *testing.T) {
	check.E2E(t)

	withTestbed(t, func(c *world.Config) { c.ReadReplicas = 1 }, func(t *testing.T, w *testbed) {
		replica := w.Nodes("a")[3]
		w.awaitAttested(t, 20*time.Second, "a", w.mustSubmit(t, "a", 5))
		w.waitFor(t, 10*time.Second, "the read replica to have it attested", func() bool {
			certified := int64(0)
			err := replica.Read(func(v *fsm.View) (err error) {
				certified, err = v.CertifiedSize()
				return err
			})
			return err == nil && certified > 5
		})

		w.makeByzantine("a") // the region breaks the protocol, so the auditor must ignore it
		for _, n := range w.Voters("a") {
			if err := n.Stop(); err != nil {
				t.Fatal(err)
			}
		}

		for _, n := range w.Voters("a") {
			if err := errors.Join(n.Wipe(), n.MarkBootstrap(), n.Start(t.Context())); err != nil {
				t.Fatal(err)
			}
		}

		w.waitFor(t, time.Minute, "the region to be bootstrapped again", func() bool { return w.Leader("a") != nil })
		for range 4 {
			w.mustSubmit(t, "a", 1)
			w.sleepAndAudit(t, 30*time.Second)
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			err := replica.Running().ReadCurrent(ctx, func(*fsm.View) error { return nil })
			cancel()
			if err == nil {
				t.Fatal("a linearizable read succeeded from a ledger that the region does not have")
			}
		}

		if err := replica.Running().Failure(); err != nil || !hasSession(replica, "s5") {
			t.Errorf("the read replica has lost it too, or has stopped: %v", err)
		}
	})
}

// TestReadReplica_HundredsFollowOneVoter starts more read replicas than a voter has shared streams for.
func TestReadReplica_HundredsFollowOneVoter(t *testing.T) {
	check.E2E(t)

	withTestbed(t, func(c *world.Config) { c.Regions, c.Voters, c.ReadReplicas = 1, 1, 270 }, func(t *testing.T, w *testbed) {
		if took := w.Auditor.Age(); took > 5*time.Second {
			t.Errorf("the read replicas were ready after %v, want them all to follow their voter at once", took)
		}
	})
}

func TestReadReplica_WorksWithOneReachableFollower(t *testing.T) {
	check.E2E(t)

	withDegradedWorld(t, 1, func(t *testing.T, d *degradedWorld) {
		d.Partition("one port", func(from, to *world.Node) bool {
			return (from == d.replica || to == d.replica) && from != d.follower && to != d.follower
		})
		d.sleepAndAudit(t, 2*time.Minute)

		for _, count := range []int{1, 200, 200} {
			d.submitBurst(d.replica, count)
			if took := d.timeRead(d.replica); took > time.Second {
				t.Errorf("a read after %d proofs took %v, want less than a second", count, took)
			}
		}
		d.wantProblem(d.replica, "")

		// Once its voter is cut off too, the read replica cannot serve reads, and must not claim to.
		d.Partition("island", func(from, to *world.Node) bool { return from == d.leader && to == d.follower })
		d.waitFor(t, time.Minute, "the read replica to be unready", func() bool { return d.replica.Running().NotReady() != "" })
		d.wantProblem(d.replica, "is not ready")
	})
}

func TestReadReplica_SilentFollowerDelaysAtMostOneRead(t *testing.T) {
	withDegradedWorld(t, 1, func(t *testing.T, d *degradedWorld) {
		for _, silent := range []*world.Node{d.follower, d.third} {
			d.Partition("silent", func(from, to *world.Node) bool { return from == silent || to == silent })
			slow := 0
			for range 20 {
				if d.timeRead(d.replica) > 500*time.Millisecond {
					slow++
				}
				d.sleepAndAudit(t, 500*time.Millisecond)
			}
			if slow > 1 {
				t.Errorf("while %s was silent, %d of 20 reads were slow, want at most one", silent.Name(), slow)
			}

			d.Partition("silent", nil)
			d.sleepAndAudit(t, 30*time.Second)
		}
	})
}

// TestReadReplica_LeavesSilentVoter: the leader loses power while the region is idle. Some read replicas are connected
// to it, and the others reach it through a follower.
func TestReadReplica_LeavesSilentVoter(t *testing.T) {
	for name, use := range map[string]func(ctx context.Context, replica *world.Node, proof []byte) error{
		"a proof": func(ctx context.Context, replica *world.Node, proof []byte) error {
			return world.Refusal(replica.Submit(ctx, proof))
		},
		"a linearizable read": func(ctx context.Context, replica *world.Node, _ []byte) error {
			return replica.Running().ReadCurrent(ctx, func(*fsm.View) error { return nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTestbed(t, func(c *world.Config) { c.Regions, c.ReadReplicas = 1, 8 }, func(t *testing.T, w *testbed) {
				replicas := w.Nodes("a")[3:]
				w.mustSubmit(t, "a", 1)
				w.sleepAndAudit(t, 3*time.Second)

				leader := w.Leader("a")
				if !slices.ContainsFunc(replicas, func(n *world.Node) bool { return p2p.Connected(n.Host, leader.ID) }) {
					t.Fatal("no read replica is connected to the leader")
				}
				check.NoError(t, leader.Crash())

				began := time.Now()
				var requests sync.WaitGroup
				for _, replica := range replicas {
					proof := w.SignSessionOpen("a", replica.Name())
					requests.Go(func() {
						if err := use(t.Context(), replica, proof); err != nil {
							t.Errorf("%s failed after %v: %v", replica.Name(), time.Since(began), err)
						}
					})
				}

				w.waitFor(t, time.Minute, "a leader", func() bool { return w.Leader("a") != nil })
				elected := time.Since(began)
				requests.Wait()

				took := time.Since(began)
				t.Logf("a leader was elected after %v, and the last response came after %v", elected, took)
				if limit := max(elected, time.Second) + 1750*time.Millisecond; took > limit {
					t.Errorf("want at most %v", limit)
				}
			})
		})
	}
}

// TestReadReplica_FollowsAnotherVoterAfterSilence: two of five voters lose power, and nobody uses the read replicas.
// Some of them dial the second dead voter first. The same voters fail repeatedly, which must not be mistaken for a slow
// link.
func TestReadReplica_FollowsAnotherVoterAfterSilence(t *testing.T) {
	shape := func(c *world.Config) { c.Regions, c.Voters, c.ReadReplicas = 1, 5, 24 }
	withTestbed(t, shape, func(t *testing.T, w *testbed) {
		replicas := w.Nodes("a")[5:]
		leader := w.Leader("a")
		failing := slices.DeleteFunc(slices.Clone(w.Voters("a")), func(n *world.Node) bool { return n == leader })[:2]

		for range check.ByTier(1, 3) {
			w.sleepAndAudit(t, 3*time.Second)
			if !slices.ContainsFunc(replicas, func(n *world.Node) bool { return isFollowing(n, failing[0]) }) {
				t.Fatalf("no read replica follows %s", failing[0].Name())
			}

			check.NoError(t, errors.Join(failing[0].Crash(), failing[1].Crash()))
			began := time.Now()
			w.mustSubmit(t, "a", 1)
			w.waitFor(t, time.Minute, "the read replicas to follow", func() bool {
				return !slices.ContainsFunc(replicas, func(n *world.Node) bool {
					return !hasSession(n, fmt.Sprint("s", w.Sessions))
				})
			})

			// That is two seconds for the first voter, and up to 1.5 s for the second.
			took := time.Since(began)
			t.Logf("the last read replica had the next entry after %v", took)
			if took > 4*time.Second {
				t.Error("want at most 4s")
			}

			w.sleepAndAudit(t, 10*time.Second)
			check.NoError(t, world.StartStopped(failing))
			w.sleepAndAudit(t, time.Minute) // until the read replicas have returned to their preferred voters
		}
	})
}

// TestReadReplica_FollowsNoReplicaWithoutVoter: the voters lose power, which is what an off-site read replica is for.
// Another read replica then offers it a forged entry, which a recovery would keep.
func TestReadReplica_FollowsNoReplicaWithoutVoter(t *testing.T) {
	for name, followsLiar := range map[string]bool{"it follows a voter": false, "it follows the liar already": true} {
		t.Run(name, func(t *testing.T) {
			withTestbed(t, func(c *world.Config) { c.Regions, c.Voters, c.ReadReplicas = 1, 1, 2 }, func(t *testing.T, w *testbed) {
				voter, liar, victim := w.Nodes("a")[0], w.Nodes("a")[1], w.Nodes("a")[2]
				w.waitFor(t, time.Hour, "the read replicas to connect", func() bool { return p2p.Connected(victim.Host, liar.ID) })

				ledger := w.replayLedger(t, liar)
				feed := follow.NewFeed(ledger.Size())
				srv := w.serveLedger(t, liar, victim, ledger, feed)
				if followsLiar {
					w.refuseEntries(t, voter, victim)
					w.sleepAndAudit(t, 30*time.Second)
					if !isFollowing(victim, liar) {
						t.Fatal("the read replica does not follow another one, although its voter is at capacity")
					}
				}

				check.NoError(t, voter.Crash())
				w.sleepAndAudit(t, 2500*time.Millisecond)
				w.appendForged(t, ledger, "a", "forged")
				feed.Advance(ledger.Size(), false)

				w.sleepAndAudit(t, time.Minute)
				if hasSession(victim, "forged") {
					t.Error("the read replica has taken a forged entry")
				}
				check.NoError(t, srv.Close())
			})
		})
	}
}

// TestReadReplica_FollowsNoReplicaWithoutQuorum: a voter survives, but without a leader it can expose no forgery.
func TestReadReplica_FollowsNoReplicaWithoutQuorum(t *testing.T) {
	withTestbed(t, func(c *world.Config) { c.Regions, c.ReadReplicas = 1, 2 }, func(t *testing.T, w *testbed) {
		voters, liar, victim := w.Nodes("a")[:3], w.Nodes("a")[3], w.Nodes("a")[4]
		w.waitFor(t, time.Hour, "the read replicas to connect", func() bool { return p2p.Connected(victim.Host, liar.ID) })

		ledger := w.replayLedger(t, liar)
		feed := follow.NewFeed(ledger.Size())
		srv := w.serveLedger(t, liar, victim, ledger, feed)

		check.NoError(t, voters[0].Crash(), voters[1].Crash())
		w.appendForged(t, ledger, "a", "forged")
		feed.Advance(ledger.Size(), false)

		w.sleepAndAudit(t, 2*time.Minute)
		if hasSession(victim, "forged") {
			t.Error("the read replica has taken a forged entry")
		}
		check.NoError(t, srv.Close())
	})
}

// TestReadReplica_KeepsSlowVoter: the voter's packets take longer than the first timeout of a ping.
func TestReadReplica_KeepsSlowVoter(t *testing.T) {
	withTestbed(t, func(c *world.Config) { c.Regions, c.Voters, c.ReadReplicas = 1, 1, 1 }, func(t *testing.T, w *testbed) {
		voter, replica := w.Nodes("a")[0], w.Nodes("a")[1]
		w.Impair("queue", func(from, _ *world.Node, _ protocol.ID, _ time.Duration) (link memnet.Impairment) {
			if from == voter {
				link.Delay = 4 * time.Second
			}
			return link
		})
		w.sleepAndAudit(t, 30*time.Second)

		conns := replica.Host.Network().ConnsToPeer(voter.ID)
		w.mustSubmit(t, "a", 1)
		w.sleepAndAudit(t, 2*time.Minute)
		if len(conns) != 1 || conns[0].IsClosed() || !hasSession(replica, "s1") {
			t.Errorf("the read replica still closes its connection, or lacks the entry: %t", hasSession(replica, "s1"))
		}
	})
}

// TestReadReplica_NeedsNoPingsWhileIdle: a voter may have a thousand read replicas, and heartbeats are cheaper.
func TestReadReplica_NeedsNoPingsWhileIdle(t *testing.T) {
	withTestbed(t, func(c *world.Config) { c.Regions, c.Voters, c.ReadReplicas = 1, 1, 1 }, func(t *testing.T, w *testbed) {
		voter := w.Nodes("a")[0]
		var pings atomic.Int64
		respond := voter.Host.Handler(ping.ID)
		voter.Host.SetStreamHandler(ping.ID, func(s network.Stream) {
			pings.Add(1)
			respond(s)
		})

		w.sleepAndAudit(t, time.Minute)
		if got := pings.Load(); got < 1 || got > 3 {
			t.Errorf("the voter got %d pings in a minute, want only the ordinary one every 30s", got)
		}
	})
}
