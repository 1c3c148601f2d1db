package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/test/kit/testnet"
)

// missing publishes a certificate, and counts the receivers that lack it after the given time.
func (n *node) missing(receivers []*node, after time.Duration) (count int) {
	n.w.t.Helper()
	payload := fmt.Sprintf("ok:%s:%v", n.Region, time.Now())
	if err := n.router.Publish(Topic{Kind: Certificates}, []byte(payload)); err != nil {
		n.w.t.Fatal(err)
	}

	testnet.Advance(after)
	for _, receiver := range receivers {
		if receiver.received(payload) == 0 {
			count++
		}
	}
	return count
}

func (w *world) connectTo(hub *node, others ...*node) {
	for _, other := range others {
		w.Connect(other.Node, hub.Node)
	}
}

// The members have filled their meshes with each other before they reach their voter.
func TestVotersPassOnToMembers(t *testing.T) {
	for name, c := range map[string]struct {
		members  int
		group    int // members that are all connected to each other
		promoted bool
		settle   time.Duration
	}{
		"many members":                   {members: 160, group: 2, settle: 3 * time.Second},
		"members with many neighbors":    {members: 24, group: 12, settle: 3 * time.Second},
		"a voter that began as a member": {members: 20, group: 2, promoted: true, settle: 3 * time.Second},
		"before the next heartbeat":      {members: 20, group: 2, settle: 20 * testnet.Near},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, 3, c.members, func(t *testing.T, w *world) {
				author := w.nodes["a"][0]
				voter := w.nodes["a"][1]
				members := w.nodes["a"][3:]
				author.start()
				voter.start(func(cfg *Config) { cfg.Voter = !c.promoted })
				w.connectTo(voter, author)
				for i, member := range members {
					member.start()
					w.connectTo(member, members[i-i%c.group:i]...)
				}
				testnet.Advance(3 * time.Second)

				w.connectTo(voter, members...)
				testnet.Advance(c.settle)

				if late := author.missing(members, 2*testnet.Near); late > 0 {
					t.Errorf("%d of %d members lack a certificate after two hops, want none", late, c.members)
				}
			})
		})
	}
}

func TestAMemberOffersToAllNeighbors(t *testing.T) {
	bubble(t, 1, 3, 9, func(t *testing.T, w *world) {
		nodes := w.nodes["a"]
		author := nodes[0]
		cutOff := nodes[1]
		hub := nodes[3]
		neighbors := nodes[4:]
		for _, n := range nodes {
			n.start()
		}
		w.connectTo(author, hub)
		w.connectTo(cutOff, neighbors...)
		testnet.Advance(3 * time.Second)
		w.connectTo(hub, neighbors...)
		testnet.Advance(3 * time.Second)

		w.Net.Net.Partition(func(from, _ peer.ID) bool { return from == cutOff.Host.ID() })
		if lost := author.missing(neighbors, replicaHeartbeat); lost > 0 {
			t.Errorf("%d members whose voter is silent lack a certificate that their neighbor has", lost)
		}
	})
}

func TestHeartbeatsOfALargeRegion(t *testing.T) {
	const memberBurst = burstSeconds * ratePerSecondMin
	for name, c := range map[string]struct{ members, each, want int }{
		"a voter relays those of 1,000 nodes": {members: 10, each: 100, want: 1000},
		"a member has a lower limit":          {members: 1, each: memberBurst + 1, want: memberBurst},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, 3, c.members, func(t *testing.T, w *world) {
				nodes := w.nodes["a"]
				leader := nodes[0]
				voter := nodes[1]
				members := nodes[3:]
				for _, n := range nodes {
					n.start()
				}
				w.connectTo(voter, leader)
				w.connectTo(voter, members...)
				testnet.Advance(3 * time.Second)

				for i := range c.members * c.each {
					router := members[i%c.members].router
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
	bubble(t, 1, 3, 1, func(t *testing.T, w *world) {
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

		if got := leader.received("ok:a:alive"); got != 1 {
			t.Errorf("a leader without a link to the read replica's voter got its heartbeat %d times, want once", got)
		}
	})
}
