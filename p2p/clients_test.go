package p2p

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/sim/memnet"
)

// clientLimiterFixture is a voter with the limits of a real host, in a region with open registration.
type clientLimiterFixture struct {
	t       *testing.T
	fed     *fsmtest.Federation
	net     *memnet.Network
	server  *memnet.Host
	access  *Access
	clients int
}

func newClientLimiterFixture(t *testing.T) *clientLimiterFixture {
	t.Helper()
	c := &clientLimiterFixture{
		t:   t,
		fed: fsmtest.New(2, 3),
		net: memnet.New(memnet.Config{Latency: func(_, _ peer.ID) time.Duration { return 0 }}),
	}

	c.server = c.newHost("a-1", "")
	limits, err := NewResources()
	if err != nil {
		t.Fatal(err)
	}

	c.server.Limit(limits)
	c.server.SetStreamHandler(ProtocolHTTP, func(network.Stream) {})
	c.access = newAccessWith(t, AccessConfig{Region: "a", Client: func(peer.ID) bool { return true }}, c.fed.Document)
	closeOnCleanup(t, NewClientLimiter(c.server, c.access))
	return c
}

func (c *clientLimiterFixture) newHost(name, address string) *memnet.Host {
	h, err := c.net.NewHost(HostKey(fsmtest.Key(name)))
	if err != nil {
		c.t.Fatal(err)
	}
	if address != "" {
		h.SetAddress(ma.StringCast(address))
	}
	closeOnCleanup(c.t, h)
	return h
}

// connectPeer connects a new host a millisecond later. If busy is set, it also opens a stream.
func (c *clientLimiterFixture) connectPeer(name, address string, busy bool) host.Host {
	c.t.Helper()
	h := c.newHost(name, address)
	advanceClock(time.Millisecond)
	connect(c.t, h, c.server)
	synctest.Wait()
	if busy && c.isConnected(h) {
		if _, err := h.NewStream(c.t.Context(), c.server.ID(), ProtocolHTTP); err != nil {
			c.t.Fatal(err)
		}
	}

	return h
}

func (c *clientLimiterFixture) connectClient(address string, busy bool) host.Host {
	c.t.Helper()
	c.clients++
	return c.connectPeer(fmt.Sprint("client-", c.clients), address, busy)
}

func (c *clientLimiterFixture) isConnected(hosts ...host.Host) bool {
	return !slices.ContainsFunc(hosts, func(h host.Host) bool { return !Connected(c.server, h.ID()) })
}

func (c *clientLimiterFixture) connectReplica(name, address string) host.Host {
	c.t.Helper()
	addCachedReplica(c.access, idOf(c.t, fsmtest.Key(name)), time.Hour)
	return c.connectPeer(name, address, false)
}

func TestClientLimiter_EvictionOrder(t *testing.T) {
	limits := defaultHostLimits()
	for name, x := range map[string]struct {
		address string
		limit   int
	}{
		"in total":       {"", clientConnsMax},
		"on loopback":    {"/ip4/127.0.0.1/tcp/1", clientConnsMax},
		"behind one NAT": {"/ip4/192.0.2.1/tcp/1", limits.connsPerAddress - connsReservedPerSubnet},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newClientLimiterFixture(t)
				var busy []host.Host
				for range x.limit - 1 {
					busy = append(busy, c.connectClient(x.address, true))
				}

				idle := c.connectClient(x.address, false)
				if late := c.connectClient(x.address, true); c.isConnected(late) || !c.isConnected(idle) || !c.isConnected(busy...) {
					t.Fatalf("with %d new clients, one more must be turned away, and only that one", x.limit)
				}

				advanceClock(clientGracePeriod)
				if late := c.connectClient(x.address, true); !c.isConnected(late) || c.isConnected(idle) || !c.isConnected(busy...) {
					t.Fatal("a new client must replace the idle one")
				}
				if late := c.connectClient(x.address, true); c.isConnected(late) || !c.isConnected(busy...) {
					t.Fatal("a new client must not replace a busy one during its turn")
				}

				advanceClock(clientTimeSlice)
				if late := c.connectClient(x.address, true); !c.isConnected(late) || c.isConnected(busy[0]) || !c.isConnected(busy[1:]...) {
					t.Fatal("a new client must replace the one that has been busy for longest")
				}
			})
		})
	}
}

func TestClientLimiter_EvictsFromAddressesAboveTheirShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newClientLimiterFixture(t)
		const addresses = 6
		for i := range addresses * (defaultHostLimits().connsPerAddress - connsReservedPerSubnet) {
			c.connectClient(fmt.Sprintf("/ip4/192.0.2.%d/tcp/1", i%addresses), true)
		}

		var honest []host.Host
		for range clientConnsMax - addresses*clientConnsMax/netutil.AddressShare {
			honest = append(honest, c.connectClient("", true))
		}
		if !c.isConnected(honest...) {
			t.Errorf("six addresses keep some of %d clients at other addresses out", len(honest))
		}
	})
}

func TestClientLimiter_NeverEvictsNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, threshold := newClientLimiterFixture(t), defaultHostLimits().clientEvictionThreshold()
		const office = "/ip4/192.0.2.1/tcp/1"
		nodes := []host.Host{c.connectPeer("late-invitation", "", false)} // the oldest idle client, until it shows that it is a read replica
		addCachedReplica(c.access, nodes[0].ID(), time.Hour)

		advanceClock(clientGracePeriod)
		for i := range 2 * clientConnsMax {
			advanceClock(10 * time.Millisecond)
			c.connectClient([]string{office, ""}[min(i%4, 1)], true)
		}

		nodes = append(nodes, c.connectPeer("a-2", office, false), c.connectPeer("b-1", "", false))
		for len(nodes) < threshold {
			nodes = append(nodes, c.connectReplica(fmt.Sprint("replica-", len(nodes)), ""))
		}

		advanceClock(clientTimeSlice)
		if last := c.connectClient("", true); !c.isConnected(nodes...) || !c.isConnected(last) {
			t.Error("all nodes and the latest client must be connected")
		}
		if clients := len(c.server.Network().Conns()) - len(nodes); clients != clientConnsMin {
			t.Errorf("beside %d nodes there are %d clients, want %d", len(nodes), clients, clientConnsMin)
		}
	})
}
