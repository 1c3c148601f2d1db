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
	"github.com/bizra/bizra/sim/memnet"
)

// crowd is a voter with the limits of a real host, in a region with open registration.
type crowd struct {
	t       *testing.T
	fed     *fsmtest.Federation
	net     *memnet.Network
	server  *memnet.Host
	access  *Access
	clients int
}

func newCrowd(t *testing.T) *crowd {
	t.Helper()
	c := &crowd{
		t:   t,
		fed: fsmtest.New(2, 3),
		net: memnet.New(memnet.Config{Latency: func(_, _ peer.ID) time.Duration { return 0 }}),
	}

	c.server = c.host("a-1", "")
	limits, err := NewResources()
	if err != nil {
		t.Fatal(err)
	}

	c.server.Limit(limits)
	c.server.SetStreamHandler(ProtocolHTTP, func(network.Stream) {})
	c.access = newAccessWith(t, AccessConfig{Region: "a", Client: func(peer.ID) bool { return true }}, c.fed.Document)
	closing(t, NewClientLimiter(c.server, c.access))
	return c
}

func (c *crowd) host(name, address string) *memnet.Host {
	h, err := c.net.NewHost(HostKey(fsmtest.Key(name)))
	if err != nil {
		c.t.Fatal(err)
	}
	if address != "" {
		h.SetAddress(ma.StringCast(address))
	}
	closing(c.t, h)
	return h
}

// arrive connects a host a millisecond later, and opens a stream if it is busy.
func (c *crowd) arrive(name, address string, busy bool) host.Host {
	c.t.Helper()
	h := c.host(name, address)
	elapse(time.Millisecond)
	connect(c.t, h, c.server)
	synctest.Wait()
	if busy && c.has(h) {
		if _, err := h.NewStream(c.t.Context(), c.server.ID(), ProtocolHTTP); err != nil {
			c.t.Fatal(err)
		}
	}

	return h
}

func (c *crowd) client(address string, busy bool) host.Host {
	c.t.Helper()
	c.clients++
	return c.arrive(fmt.Sprint("client-", c.clients), address, busy)
}

func (c *crowd) has(hosts ...host.Host) bool {
	return !slices.ContainsFunc(hosts, func(h host.Host) bool { return !Connected(c.server, h.ID()) })
}

func (c *crowd) member(name, address string) host.Host {
	c.t.Helper()
	remember(c.access, idOf(c.t, fsmtest.Key(name)), time.Hour)
	return c.arrive(name, address, false)
}

func TestClientsTakeTurns(t *testing.T) {
	limits := defaultHostLimits()
	for name, x := range map[string]struct {
		address string
		places  int
	}{
		"in total":       {"", clientConnsMax},
		"on loopback":    {"/ip4/127.0.0.1/tcp/1", clientConnsMax},
		"behind one NAT": {"/ip4/192.0.2.1/tcp/1", limits.connsPerAddress - connsReservedPerSubnet},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCrowd(t)
				var busy []host.Host
				for range x.places - 1 {
					busy = append(busy, c.client(x.address, true))
				}

				idle := c.client(x.address, false)
				if late := c.client(x.address, true); c.has(late) || !c.has(idle) || !c.has(busy...) {
					t.Fatalf("with %d new clients, one more must be turned away, and only that one", x.places)
				}

				elapse(clientGracePeriod)
				if late := c.client(x.address, true); !c.has(late) || c.has(idle) || !c.has(busy...) {
					t.Fatal("a new client must replace the idle one")
				}
				if late := c.client(x.address, true); c.has(late) || !c.has(busy...) {
					t.Fatal("a new client must not replace a busy one during its turn")
				}

				elapse(clientTimeSlice)
				if late := c.client(x.address, true); !c.has(late) || c.has(busy[0]) || !c.has(busy[1:]...) {
					t.Fatal("a new client must replace the one that has been busy for longest")
				}
			})
		})
	}
}

func TestClientsLeaveNodesTheirPlaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, places := newCrowd(t), defaultHostLimits().clientEvictionThreshold()
		const office = "/ip4/192.0.2.1/tcp/1"
		nodes := []host.Host{c.arrive("late-invitation", "", false)} // the oldest idle client, until it shows that it is a member
		remember(c.access, nodes[0].ID(), time.Hour)

		elapse(clientGracePeriod)
		for i := range 2 * clientConnsMax {
			elapse(10 * time.Millisecond)
			c.client([]string{office, ""}[min(i%4, 1)], true)
		}

		nodes = append(nodes, c.arrive("a-2", office, false), c.arrive("b-1", "", false))
		for len(nodes) < places {
			nodes = append(nodes, c.member(fmt.Sprint("member-", len(nodes)), ""))
		}

		elapse(clientTimeSlice)
		if last := c.client("", true); !c.has(nodes...) || !c.has(last) {
			t.Error("all nodes and the newest client must be connected")
		}
		if clients := len(c.server.Network().Conns()) - len(nodes); clients != clientConnsMin {
			t.Errorf("beside %d nodes there are %d clients, want %d", len(nodes), clients, clientConnsMin)
		}
	})
}

func TestNewConnectionsOfOneAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limits, err := NewResources()
		if err != nil {
			t.Fatal(err)
		}

		closing(t, limits)
		accepted := 0
		for range 1000 { // one second
			if scope, err := limits.OpenConnection(network.DirInbound, true, ma.StringCast("/ip4/192.0.2.1/tcp/1")); err == nil {
				accepted++
				scope.Done()
			}
			elapse(time.Millisecond)
		}

		if want := defaultHostLimits().connsPerAddress + connsPerAddressPerSec - 1; accepted != want {
			t.Errorf("%d connections were accepted in a second, want %d", accepted, want)
		}
	})
}
