package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/test/kit/testnet"
)

// publishAndCountMissing publishes a certificate, and counts the receivers that lack it after the given time.
func (n *node) publishAndCountMissing(receivers []*node, after time.Duration) (count int) {
	n.w.t.Helper()
	payload := fmt.Sprintf("ok:%s:%v", n.Region, time.Now())
	if err := n.router.Publish(Topic{Kind: Certificates}, []byte(payload)); err != nil {
		n.w.t.Fatal(err)
	}

	testnet.Advance(after)
	for _, receiver := range receivers {
		if receiver.receivedCount(payload) == 0 {
			count++
		}
	}
	return count
}

// The read replicas have filled their meshes with each other before they reach their voter.
func TestMesh_VoterRelaysToAllReadReplicas(t *testing.T) {
	for name, c := range map[string]struct {
		replicas int
		group    int // read replicas that are all connected to each other
		promoted bool
		settle   time.Duration
	}{
		"many read replicas":                   {replicas: 160, group: 2, settle: 3 * time.Second},
		"read replicas with many neighbors":    {replicas: 24, group: 12, settle: 3 * time.Second},
		"a voter that began as a read replica": {replicas: 20, group: 2, promoted: true, settle: 3 * time.Second},
		"before the next heartbeat":            {replicas: 20, group: 2, settle: 20 * testnet.Near},
	} {
		t.Run(name, func(t *testing.T) {
			runFederation(t, 1, 3, c.replicas, func(t *testing.T, w *testFederation) {
				author := w.nodes["a"][0]
				voter := w.nodes["a"][1]
				replicas := w.nodes["a"][3:]
				author.start()
				voter.start(func(cfg *Config) { cfg.Voter = !c.promoted })
				w.connectTo(voter, author)
				for i, replica := range replicas {
					replica.start()
					w.connectTo(replica, replicas[i-i%c.group:i]...)
				}
				testnet.Advance(3 * time.Second)

				w.connectTo(voter, replicas...)
				testnet.Advance(c.settle)

				if late := author.publishAndCountMissing(replicas, 2*testnet.Near); late > 0 {
					t.Errorf("%d of %d read replicas lack a certificate after two hops, want none", late, c.replicas)
				}
			})
		})
	}
}

func TestMesh_ReadReplicaOffersToAllNeighbors(t *testing.T) {
	runFederation(t, 1, 3, 9, func(t *testing.T, w *testFederation) {
		nodes := w.nodes["a"]
		author := nodes[0]
		partitionedVoter := nodes[1]
		hub := nodes[3]
		neighbors := nodes[4:]
		for _, n := range nodes {
			n.start()
		}
		w.connectTo(author, hub)
		w.connectTo(partitionedVoter, neighbors...)
		testnet.Advance(3 * time.Second)
		w.connectTo(hub, neighbors...)
		testnet.Advance(3 * time.Second)

		w.Net.Net.Partition(func(from, _ peer.ID) bool { return from == partitionedVoter.Host.ID() })
		if lost := author.publishAndCountMissing(neighbors, replicaHeartbeat); lost > 0 {
			t.Errorf("%d read replicas whose voter is silent lack a certificate that their neighbor has", lost)
		}
	})
}

func TestHeartbeat_RateLimitDependsOnRole(t *testing.T) {
	const replicaBurst = burstSeconds * ratePerSecondMin
	for name, c := range map[string]struct{ replicas, each, want int }{
		"a voter relays those of 1,000 nodes": {replicas: 10, each: 100, want: 1000},
		"a read replica has a lower limit":    {replicas: 1, each: replicaBurst + 1, want: replicaBurst},
	} {
		t.Run(name, func(t *testing.T) {
			runFederation(t, 1, 3, c.replicas, func(t *testing.T, w *testFederation) {
				nodes := w.nodes["a"]
				leader := nodes[0]
				voter := nodes[1]
				replicas := nodes[3:]
				for _, n := range nodes {
					n.start()
				}
				w.connectTo(voter, leader)
				w.connectTo(voter, replicas...)
				testnet.Advance(3 * time.Second)

				for i := range c.replicas * c.each {
					router := replicas[i%c.replicas].router
					if err := router.Publish(Topic{Kind: Members, Region: "a"}, fmt.Append(nil, "ok:a:", i)); err != nil {
						t.Fatal(err)
					}
				}
				testnet.Advance(time.Second)

				if got := len(leader.messages()); got != c.want {
					t.Errorf("the leader got %d heartbeats, want %d", got, c.want)
				}
			})
		})
	}
}

// Relaying between voters looks like waste, because the first voter sends each heartbeat to all others.
func TestHeartbeat_ReachesVoterDespiteBrokenLink(t *testing.T) {
	runFederation(t, 1, 3, 1, func(t *testing.T, w *testFederation) {
		nodes := w.nodes["a"]
		leader := nodes[0]
		between := nodes[1]
		first := nodes[2]
		replica := nodes[3]
		for _, n := range nodes {
			n.start()
		}
		w.connectTo(between, leader, first)
		w.connectTo(first, replica)
		testnet.Advance(3 * time.Second)

		if err := replica.router.Publish(Topic{Kind: Members, Region: "a"}, []byte("ok:a:alive")); err != nil {
			t.Fatal(err)
		}
		testnet.Advance(time.Second)

		if got := leader.receivedCount("ok:a:alive"); got != 1 {
			t.Errorf("a leader without a link to the read replica's voter got its heartbeat %d times, want once", got)
		}
	})
}

func TestMesh_CertificateCrossesEachRegionLinkOnce(t *testing.T) {
	runFederation(t, 4, 3, 7, func(t *testing.T, w *testFederation) {
		w.startAll()
		const certificate = "ok:a:certificate 1"
		start := time.Now()
		if err := w.nodes["a"][0].router.Announce(Topic{Kind: Certificates}, []byte(certificate), time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}

		testnet.Advance(time.Minute)
		for _, n := range w.all() {
			want := 1
			if n == w.nodes["a"][0] {
				want = 0 // the author
			}
			if got := n.receivedCount(certificate); got != want {
				t.Errorf("a node of region %s got it %d times, want %d", n.Region, got, want)
			}

			for _, m := range n.messages() {
				if late := m.Received.Sub(start); n.Region != "a" && (late < testnet.Far || late > testnet.Far+10*testnet.Near) {
					t.Errorf("it reached region %s after %v, want one long hop of %v and a few short ones",
						n.Region, late, testnet.Far)
				}
			}
		}

		for from := range w.nodes {
			for to := range w.nodes {
				if from == to {
					continue
				}

				// Two of the four links between the author's region and each other region end at the author.
				total, most := w.copiesBetween(certificate, from, to)
				want := 0
				if from == "a" {
					want = 2
				}
				if most > 1 || total != want {
					t.Errorf("from %s to %s: %d copies, at most %d on one link; want %d, one on each link of the author's",
						from, to, total, most, want)
				}
			}
		}
	})
}

func TestMesh_CrossesRegionsMoreOftenWithoutPeerFilter(t *testing.T) {
	runFederation(t, 4, 3, 7, func(t *testing.T, w *testFederation) {
		for _, n := range w.all() {
			n.start(func(c *Config) { c.disabled.peerFilter = true })
		}

		w.ConnectAll()
		testnet.Advance(30 * time.Second)
		const certificate = "ok:a:certificate 1"
		if err := w.nodes["a"][0].router.Publish(Topic{Kind: Certificates}, []byte(certificate)); err != nil {
			t.Fatal(err)
		}

		testnet.Advance(10 * time.Second)
		copies := 0
		for from := range w.nodes {
			for to := range w.nodes {
				if from != to {
					total, _ := w.copiesBetween(certificate, from, to)
					copies += total
				}
			}
		}

		if copies <= 6 {
			t.Errorf("only %d copies crossed between regions without the filter: the test shows nothing", copies)
		}
	})
}
