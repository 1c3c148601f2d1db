package sim

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// grownRegion is a world in which region a has grown from one voter to three. It also has a read replica.
type grownRegion struct {
	*testbed
	t                       *testing.T
	bootstrapVoter, replica *world.Node
	laterVoters             []*world.Node
}

func withGrownRegion(t *testing.T, regions int, run func(t *testing.T, g *grownRegion)) {
	t.Helper()
	withTestbed(t, func(c *world.Config) {
		c.Regions, c.Voters, c.ReadReplicas, c.OwnLedgers = regions, 1, 3, true
	}, func(t *testing.T, w *testbed) {
		a := slices.Clone(w.Nodes("a"))
		g := &grownRegion{testbed: w, t: t, bootstrapVoter: a[0], laterVoters: a[1:3], replica: a[3]}
		for _, n := range g.laterVoters {
			check.NoError(t, world.Refusal(g.bootstrapVoter.Submit(t.Context(), w.voterProof(action.VoterAdd, n, n.Key))))
			w.waitFor(t, time.Minute, n.Name()+" to vote", func() bool { return hasReadyVoter(g.bootstrapVoter, n) })
		}
		run(t, g)
	})
}

// findLeader moves the leader of region a to the front, where the world looks for its only voter.
func (g *grownRegion) findLeader() {
	g.t.Helper()
	nodes := g.Nodes("a")
	leads := func(n *world.Node) bool { return n.Running() != nil && n.Running().RaftStatus().Role == "Leader" }
	g.waitFor(g.t, time.Minute, "a later voter to lead", func() bool { return slices.ContainsFunc(g.laterVoters, leads) })

	i := slices.IndexFunc(nodes, leads)
	nodes[0], nodes[i] = nodes[i], nodes[0]
}

func (g *grownRegion) stopBootstrapVoter() {
	check.NoError(g.t, g.bootstrapVoter.Stop())
	g.findLeader()
}

// removeBootstrapVoter also restarts the other voters, so that they keep only what they have stored.
func (g *grownRegion) removeBootstrapVoter() {
	check.NoError(g.t, world.Refusal(g.bootstrapVoter.Submit(g.t.Context(), g.voterProof(action.VoterRemove, g.bootstrapVoter, g.bootstrapVoter.Key))))
	g.sleepAndAudit(g.t, 10*time.Second)
	for _, n := range append([]*world.Node{g.bootstrapVoter}, g.laterVoters...) {
		check.NoError(g.t, n.Stop())
	}

	check.NoError(g.t, world.StartStopped(g.laterVoters))
	g.findLeader()
}

// wantFollowsAfterWipe starts a read replica with an empty disk and one node's address, and waits until it has a new
// entry.
func (w *testbed) wantFollowsAfterWipe(t *testing.T, replica, through *world.Node) {
	t.Helper()
	check.NoError(t, crashAndWipe(replica))
	w.Config.Configure = func(_ *world.Node, c *node.Config) { c.Join = []string{through.Address()} }
	check.NoError(t, replica.Start(t.Context()))
	w.Config.Configure = nil

	index := w.mustSubmit(t, replica.Region, 1)
	w.waitFor(t, 30*time.Second, "the new read replica to follow", func() bool {
		return replica.Running().NotReady() == "" && replica.Running().RaftStatus().Entries > index
	})
}

// wantWorkstationFindsVoter checks that a workstation with an invitation finds a later voter.
func (g *grownRegion) wantWorkstationFindsVoter() {
	status, err := g.Leader("a").Running().Status()
	check.NoError(g.t, err)
	pin := discover.Pin{Document: g.Fed.Document.Digest()}
	if pinned := pci.DecodeHex(pin.History[:], status.VoterHistory); pinned == listsVoter(g.Leader("a"), g.bootstrapVoter.Key) {
		g.t.Errorf("the digest of the history is %q, want one exactly after a removal", status.VoterHistory)
	}

	h, err := g.Net.NewHost(p2p.HostKey(fsmtest.Key("workstation")))
	check.NoError(g.t, err)
	defer h.Close()

	named := []peer.AddrInfo{{ID: g.laterVoters[0].ID, Addrs: g.laterVoters[0].Host.Addrs()}}
	_, err = discover.NewPinnedFinder(h, pin, "a", named).Voter(g.t.Context())
	check.NoError(g.t, err)
}

func TestVoterChange_RegionOutlivesBootstrapVoter(t *testing.T) {
	for name, lose := range map[string]func(*grownRegion){"removed": (*grownRegion).removeBootstrapVoter, "down": (*grownRegion).stopBootstrapVoter} {
		t.Run(name, func(t *testing.T) {
			if name == "down" {
				check.E2E(t)
			}

			withGrownRegion(t, 1, func(t *testing.T, g *grownRegion) {
				lose(g)
				g.wantAllRegionsAttested(t)
				g.wantWorkstationFindsVoter()
				g.wantFollowsAfterWipe(t, g.replica, g.laterVoters[0])

				second := g.NewRegion("b")
				g.adoptDocument(t, func(d *federation.Document) { d.Regions = append(d.Regions, second) })
				g.startNewRegion(t, "b")
				g.wantAllRegionsAttested(t)

				check.NoError(t, world.Refusal(g.Leader("a").Submit(t.Context(), g.voterProof(action.VoterAdd, g.replica, g.replica.Key))))
				g.waitFor(t, time.Minute, "the read replica to vote", func() bool { return hasReadyVoter(g.Leader("a"), g.replica) })
			})
		})
	}
}

func TestVoterChange_LostMirrorIsRebuiltWithoutBootstrapVoter(t *testing.T) {
	withGrownRegion(t, 2, func(t *testing.T, g *grownRegion) {
		g.removeBootstrapVoter()
		g.wantAllRegionsAttested(t)

		other := g.Voters("b")[0]
		check.NoError(t, other.Stop())
		mirror := filepath.Join(other.Dir, datadir.MirrorDir(g.Fed.Document, "a"))
		if other.DurableStates()[mirror] == nil {
			t.Fatal("there is no mirror to lose")
		}

		other.LoseState(mirror)
		check.NoError(t, os.RemoveAll(mirror))
		check.NoError(t, other.Start(t.Context()))
		g.wantAllRegionsAttested(t)
	})
}

func TestVoterChange_ReplacesAllBootstrapVoters(t *testing.T) {
	withTestbed(t, func(c *world.Config) { c.Regions, c.ReadReplicas = 1, 2 }, func(t *testing.T, w *testbed) {
		fault, err := NewFault(FaultConfig{Kind: "replace-voters"})
		check.NoError(t, err)
		check.NoError(t, fault.Begin(w))
		check.NoError(t, w.Within(t.Context(), 2*time.Minute, "the bootstrap voters to be replaced", func() (bool, error) {
			return w.advanceSuccessions(t.Context())
		}))
		stillVotes := func(key *pci.PrivateKey) bool { return listsVoter(w.Leader("a"), key) }
		if slices.ContainsFunc(w.Fed.Nodes["a"], stillVotes) {
			t.Fatal("a bootstrap voter still votes")
		}

		replicas := w.Nodes("a")[3:]
		w.wantFollowsAfterWipe(t, replicas[0], w.Voters("a")[0])
		w.wantFollowsAfterWipe(t, replicas[1], replicas[0])
	})
}

// The only voter hands the region's keys to its successor after its own removal is in the ledger.
func TestVoterChange_ReplacesOnlyVoter(t *testing.T) {
	withTestbed(t, func(c *world.Config) { c.Regions, c.Voters, c.ReadReplicas = 2, 1, 1 }, func(t *testing.T, w *testbed) {
		bootstrapVoter, heir := w.Nodes("a")[0], w.Nodes("a")[1]
		check.NoError(t, world.Refusal(bootstrapVoter.Submit(t.Context(), w.voterProof(action.VoterReplace, bootstrapVoter, heir.Key))))
		w.sleepAndAudit(t, 20*time.Second)

		(&grownRegion{testbed: w, t: t, bootstrapVoter: bootstrapVoter, laterVoters: []*world.Node{heir}}).stopBootstrapVoter()
		w.wantAllRegionsAttested(t)
	})
}

// A voter that was down while all others were replaced accepts a leader that neither its Raft nor its ledger knows. If
// the region needs its vote, it also elects one.
func TestVoterChange_StaleVoterAcceptsUnknownLeader(t *testing.T) {
	for name, stopped := range map[string][]int{"follows": {0, 1}, "votes": {0, 1, 3}} {
		t.Run(name, func(t *testing.T) {
			if name == "follows" {
				check.E2E(t)
			}

			withTestbed(t, func(c *world.Config) { c.Regions, c.ReadReplicas = 1, 2 }, func(t *testing.T, w *testbed) {
				a := slices.Clone(w.Nodes("a"))
				sleeper := a[2]
				check.NoError(t, sleeper.Stop())
				w.sleepAndAudit(t, 10*time.Second)

				for i, op := range []string{action.VoterAdd, action.VoterAdd, action.VoterRemove, action.VoterRemove} {
					n := a[(3+i)%len(a)]
					check.NoError(t, world.Refusal(a[3].Submit(t.Context(), w.voterProof(op, n, n.Key))))
					w.sleepAndAudit(t, 15*time.Second)
				}
				if servers := a[4].Running().RaftStatus().Servers; len(servers) != 3 {
					t.Fatalf("after two additions and two removals, Raft has %v, want three voters", servers)
				}

				for _, i := range stopped {
					check.NoError(t, a[i].Stop())
				}
				w.sleepAndAudit(t, 10*time.Second)

				check.NoError(t, sleeper.Start(t.Context()))
				w.waitFor(t, time.Minute, "the voter to catch up", func() bool { return listsVoter(sleeper, a[4].Key) })
			})
		})
	}
}

func TestVoterChange_RemovedBootstrapVoterCannotRead(t *testing.T) {
	withGrownRegion(t, 2, func(t *testing.T, g *grownRegion) {
		thief := g.bootstrapVoter
		others := slices.DeleteFunc(g.All(), func(n *world.Node) bool { return n == thief })
		reads := func() (ledgers, statuses int) {
			var err error
			thief.Host, err = g.Net.NewHost(p2p.HostKey(thief.Key))
			check.NoError(t, err)
			defer thief.Host.Close()

			for _, n := range others {
				m, _ := g.readLedgerAs(thief, n.Region, []*world.Node{n})
				ledgers += int(min(m.Size(), 1))
				check.NoError(t, m.Close())

				asker := voters.StatusClient{Host: thief.Host, Region: "a", OnStatus: func(peer.ID, *voters.NodeStatus) {}}
				if s, err := asker.Status(t.Context(), n.ID); err == nil && s.Entries > 0 {
					statuses++
				}
			}
			return ledgers, statuses
		}

		g.stopBootstrapVoter()
		if ledgers, statuses := reads(); ledgers != 4 || statuses != 3 {
			t.Fatalf("a voter's key reads %d ledgers and %d statuses, want 4 and 3", ledgers, statuses)
		}

		check.NoError(t, world.Refusal(g.Leader("a").Submit(t.Context(), g.voterProof(action.VoterRemove, thief, thief.Key))))
		g.sleepAndAudit(t, 5*time.Second)
		if ledgers, statuses := reads(); ledgers+statuses != 0 {
			t.Errorf("after its removal, the key reads %d ledgers and %d statuses, want none", ledgers, statuses)
		}
	})
}

// All voters are replaced, and the region gets new keys, while an invitation, a profile and a read replica are unused.
// Only the last of the old addresses still leads to a voter.
func TestVoterChange_ClientsOutliveAllVoters(t *testing.T) {
	for _, regions := range []int{1, 2} {
		t.Run(fmt.Sprint(regions, " regions"), func(t *testing.T) {
			if regions > 1 {
				check.E2E(t)
			}

			withTestbed(t, func(c *world.Config) { c.Regions, c.ReadReplicas = regions, 1 }, outliveAllVoters)
		})
	}
}

func outliveAllVoters(t *testing.T, w *testbed) {
	invitation := w.inviteNode(t, grant.Invite{Name: "pods", Role: grant.Agent, Max: 2}).Invitation
	redeem := func(name string) (*connect.Enrollment, error) {
		key := fsmtest.Key(name)
		h, err := w.Net.NewHost(p2p.HostKey(key))
		check.NoError(t, err)
		defer h.Close()

		return connect.Redeem(t.Context(), h, invitation, grant.Invitee{Key: key})
	}

	_, err := redeem("early")
	check.NoError(t, err)
	profile := &connect.Profile{Key: fsmtest.Key("early"), Document: w.Fed.Document, Region: "a"}

	replica := w.Nodes("a")[3]
	lastAddress := w.Voters("a")[2].Host.Addrs()[0].String()
	check.NoError(t, replica.Stop())

	fault, err := NewFault(FaultConfig{Kind: "replace-voters", Share: 1})
	check.NoError(t, err)
	check.NoError(t, fault.Begin(w))
	check.NoError(t, w.Within(t.Context(), 2*time.Minute, "the bootstrap voters to be replaced", func() (bool, error) {
		return w.advanceSuccessions(t.Context())
	}))
	w.adoptDocument(t, func(d *federation.Document) { check.NoError(t, w.RenewKeys(d, "a", w.Voters("a"))) })

	if _, err := redeem("too early"); err == nil {
		t.Fatal("the invitation works although none of its addresses leads to the region")
	}

	w.Net.Route(lastAddress, w.Voters("a")[0].ID)
	if _, err := redeem("late"); err != nil {
		t.Errorf("the invitation no longer works: %v", err)
	}

	h, err := w.Net.NewHost(p2p.HostKey(profile.Key))
	check.NoError(t, err)
	defer h.Close()
	if _, err := profile.Rediscover(t.Context(), connect.Options{Host: h}); err != nil {
		t.Errorf("the profile no longer works: %v", err)
	}

	w.Config.Configure = func(_ *world.Node, c *node.Config) { c.Join = nil }
	check.NoError(t, replica.Start(t.Context()))
	index := w.mustSubmit(t, "a", 1)
	w.waitFor(t, time.Minute, "the read replica to follow the new voters", func() bool {
		return replica.Running().NotReady() == "" && replica.Running().RaftStatus().Entries > index
	})
}

// removeAndSteal removes a bootstrap voter. Its thief then serves the true ledger as the voter had it, and says that it
// is current. The thief uses only the node's key.
func (w *testbed) removeAndSteal(t *testing.T, thief *world.Node) (stop func()) {
	t.Helper()
	m, err := w.readLedgerAs(thief, thief.Region, w.Voters(thief.Region))
	if err != nil {
		t.Fatal(err)
	}

	honest := w.Voters(thief.Region)[(thief.Index+1)%w.Config.Voters]
	var proof *pci.Envelope
	w.WithOperator(thief.Region, func(o *fsmtest.Sender) {
		proof = o.Sign(action.RegionVoter, map[string]any{"region": thief.Region, "op": "remove", "node": federation.Key(thief.Key.Public()).String()}, "")
	})
	if err := world.Refusal(honest.Submit(t.Context(), proof.Canonical())); err != nil {
		t.Fatal(err)
	}
	<-time.After(20 * time.Second) // virtual time
	w.awaitAttested(t, 2*time.Minute, thief.Region, w.mustSubmit(t, thief.Region, 1))

	access := p2p.NewAccess(p2p.AccessConfig{Region: thief.Region})
	if err := access.SetDocument(w.Fed.Document); err != nil {
		t.Fatal(err)
	}
	srv := follow.Serve(follow.ServerConfig{
		Host: thief.Host, Access: access, Region: thief.Region, Logger: slog.New(slog.DiscardHandler),
		Source: follow.Source{
			Feed: follow.NewFeed(m.Size()),
			Age:  func() time.Duration { return 0 },
			Read: func(read func(*fsm.View) error) error { return fsm.WithView(m, read) },
		},
		Mirror: func(string) (follow.Source, bool) { return follow.Source{}, false },
	})
	return func() { _, _ = srv.Close(), m.Close() }
}

// readLedgerAs reads a region's whole ledger with a node's key.
func (w *testbed) readLedgerAs(n *world.Node, region string, from []*world.Node) (*fsm.Machine, error) {
	m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: region, Own: w.Fed.Document})
	if err != nil {
		return nil, err
	}

	var peers []peer.ID
	for _, v := range from {
		if v != n {
			peers = append(peers, v.ID)
		}
	}

	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	follower, err := follow.New(follow.Config{
		Host:         n.Host,
		Region:       region,
		Replica:      m,
		Foreign:      true,
		Peers:        func() []peer.ID { return peers },
		OnAdvance:    func(int64, bool) {},
		OnExecuted:   func(*entry.UnsignedCheckpoint) {},
		OnRefused:    func(*follow.Refusal) error { return nil },
		ParseEntries: follow.ParseEntries,
		Wall:         time.Now,
		Metrics:      prometheus.NewRegistry(),
		Logger:       slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return nil, err
	}

	// It follows until the context ends. The caller looks at how far it came.
	if err := follower.Run(ctx); ctx.Err() == nil {
		return m, err
	}
	return m, nil
}

// rollingRestart restarts the other voters of the thief's region one after the other, as an upgrade does.
func (w *testbed) rollingRestart(t *testing.T, thief *world.Node) {
	for _, n := range w.Voters(thief.Region) {
		if n == thief {
			continue
		}
		if err := n.Stop(); err != nil {
			t.Fatal(err)
		}

		<-time.After(10 * time.Second) // virtual time
		if err := n.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		<-time.After(10 * time.Second) // virtual time
	}
}

func TestVoterChange_RemovedBootstrapVoterCannotStopCertificates(t *testing.T) {
	check.E2E(t)

	for _, seed := range []uint64{3} {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withTestbed(t, func(c *world.Config) { c.Voters, c.Seed = 5, seed }, func(t *testing.T, w *testbed) {
				w.awaitAttested(t, 20*time.Second, "a", w.mustSubmit(t, "a", 3))
				thief := w.Voters("a")[slices.IndexFunc(w.Voters("a"), func(n *world.Node) bool { return n != w.Leader("a") })]
				defer w.removeAndSteal(t, thief)()

				w.rollingRestart(t, thief)
				index, began := w.mustSubmit(t, "a", 1), time.Now()
				limit := 3 * time.Minute
				for !w.isAttested("a", index) && time.Since(began) < limit {
					<-time.After(time.Second) // virtual time
				}

				if !w.isAttested("a", index) {
					st, _ := w.Leader("b").Running().Status()
					t.Errorf("no certificate after %v; b says: %+v", limit, st.Regions[0])
				} else {
					t.Logf("attested after %v", time.Since(began))
				}

				if err := thief.Stop(); err != nil {
					t.Fatal(err)
				}
				w.awaitAttested(t, 2*time.Minute, "a", index)
			})
		})
	}
}
