package p2p

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/test/kit/check"
)

func TestUnauthorizedLimiter_LimitsCountAndAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		newHost := hostsInMemory(t)
		fed := fsmtest.New(1, 3)
		server := newHost(fed.Nodes["a"][0])
		access := newAccess(t, "a", fed.Document)
		const within = 700 * time.Millisecond
		limiter := newUnauthorizedLimiter(server, access, 2, within)
		closeOnCleanup(t, limiter)
		connected := func(h host.Host) bool {
			return server.Network().Connectedness(h.ID()) == network.Connected || h.Network().Connectedness(server.ID()) == network.Connected
		}
		waiting := func() int { return len(limiter.unauthorizedConns()) }

		voter, replica := newHost(fed.Nodes["a"][1]), newHost(fsmtest.Key("replica"))
		connect(t, voter, server)
		connect(t, replica, server)
		check.Eventually(t, patience, "the read replica to be is a stranger", func() bool { return waiting() == 1 })
		addCachedReplica(access, replica.ID(), time.Hour)
		var strangers []host.Host
		start := time.Now()
		for i := range 2 {
			h := newHost(fsmtest.Key(fmt.Sprint("stranger-", i)))
			connect(t, h, server)
			strangers = append(strangers, h)
		}
		check.Eventually(t, patience, "two strangers wait", func() bool { return waiting() == 2 })
		third := newHost(fsmtest.Key("stranger-2"))
		connect(t, third, server)
		check.Eventually(t, patience, "the oldest stranger makes room", func() bool { return !connected(strangers[0]) })
		if d := time.Since(start); d >= within || !connected(strangers[1]) || !connected(third) {
			t.Errorf("after %v, the newer strangers are not the two that are connected", d)
		}
		check.Eventually(t, patience, "strangers are turned away when their time is over", func() bool {
			return !connected(third) && !connected(strangers[1])
		})
		if d := time.Since(start); d < within {
			t.Errorf("they were turned away after %v, before %v", d, within)
		}
		assertConsistently(t, "voter and read replica are connected", within, func() bool { return connected(voter) && connected(replica) })
	})
}

func TestUnauthorizedLimiter_ClosesPeerThatLosesRole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		newHost := hostsInMemory(t)
		fed := fsmtest.New(1, 1)
		server, replica := newHost(fed.Nodes["a"][0]), newHost(fsmtest.Key("replica"))
		access := newAccess(t, "a", fed.Document)
		addCachedReplica(access, replica.ID(), time.Second)

		limiter := newUnauthorizedLimiter(server, access, unauthorizedConnsMax, 200*time.Millisecond)
		closeOnCleanup(t, limiter)
		connect(t, replica, server)
		check.Eventually(t, patience, "the read replica whose invitation ran out is turned away", func() bool {
			return server.Network().Connectedness(replica.ID()) != network.Connected && replica.Network().Connectedness(server.ID()) != network.Connected
		})
	})
}

func TestNextToClose(t *testing.T) {
	subnet := func(last byte) netip.Prefix { return Subnet(netip.AddrFrom4([4]byte{10, 0, 0, last})) }
	quiet, busy, protected := unauthorizedConn{subnet: subnet(1)}, unauthorizedConn{subnet: subnet(2)}, unauthorizedConn{isProtected: true}
	withBusyConns := func(count int) []unauthorizedConn {
		conns := []unauthorizedConn{quiet}
		for range count {
			conns = append(conns, busy)
		}
		return conns
	}

	// Two addresses of introduced peers hold all connections, and a newcomer has not introduced itself yet.
	var squatted []unauthorizedConn
	for i := range unauthorizedConnsMax {
		squatted = append(squatted, unauthorizedConn{subnet: subnet(byte(2 + i%2)), isProtected: true})
	}
	share := slices.Repeat(squatted[:1], unauthorizedConnsMax/netutil.AddressShare)

	for name, c := range map[string]struct {
		open           []unauthorizedConn
		connsMax, want int
	}{
		"there is room":              {withBusyConns(2), 3, -1},
		"too many":                   {withBusyConns(3), 3, 1},
		"an address at its limit":    {withBusyConns(unauthorizedPerSubnetMax), unauthorizedConnsMax, -1},
		"an address above it":        {withBusyConns(unauthorizedPerSubnetMax + 1), unauthorizedConnsMax, 1},
		"some are introduced":        {[]unauthorizedConn{protected, protected, quiet}, 2, 2},
		"introduced, within a share": {append(share, quiet), len(share), len(share)},
		"introduced, above a share":  {append(squatted, quiet), unauthorizedConnsMax, unauthorizedConnsMax - 2},
		"all are introduced":         {[]unauthorizedConn{protected, protected, protected, protected}, 2, 3},
	} {
		if got := nextToClose(c.open, c.connsMax); got != c.want {
			t.Errorf("%s: connection %d is closed, want %d", name, got, c.want)
		}
	}
}

func TestJoinRateLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var rates joinRateLimiter
		allowed := func(last byte, introduced bool) (count int) {
			for range joinTotalBurst {
				if rates.allow(Subnet(netip.AddrFrom4([4]byte{10, 0, 0, last})), introduced) {
					count++
				}
			}
			return count
		}

		for address := range byte(netutil.AddressShare) {
			check.Equal(t, allowed(address, false), joinSubnetBurst)
		}

		got := []int{allowed(netutil.AddressShare, false), allowed(1, true)}
		<-time.After(time.Second)
		got = append(got, allowed(1, false))

		want := []int{0, joinSubnetBurst, joinSubnetPerSecond}
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("the requests that were allowed are %v, want %v", got, want)
		}
	})
}
