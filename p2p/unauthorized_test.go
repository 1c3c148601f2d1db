package p2p

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

type maddr = ma.Multiaddr

func TestStrangerLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		newHost := hostsInMemory(t)
		fed := fsmtest.New(1, 3)
		server := newHost(fed.Nodes["a"][0])
		access := newAccess(t, "a", fed.Document)
		const within = 700 * time.Millisecond
		limiter := newUnauthorizedLimiter(server, access, 2, within)
		closing(t, limiter)
		connected := func(h host.Host) bool {
			return server.Network().Connectedness(h.ID()) == network.Connected || h.Network().Connectedness(server.ID()) == network.Connected
		}
		waiting := func() int { return len(limiter.unauthorizedConns()) }

		voter, member := newHost(fed.Nodes["a"][1]), newHost(fsmtest.Key("member"))
		connect(t, voter, server)
		connect(t, member, server)
		check.Eventually(t, patience, "the member to be is a stranger", func() bool { return waiting() == 1 })
		remember(access, member.ID(), time.Hour)
		var strangers []host.Host
		began := time.Now()
		for i := range 2 {
			h := newHost(fsmtest.Key(fmt.Sprint("stranger-", i)))
			connect(t, h, server)
			strangers = append(strangers, h)
		}
		check.Eventually(t, patience, "two strangers wait", func() bool { return waiting() == 2 })
		third := newHost(fsmtest.Key("stranger-2"))
		connect(t, third, server)
		check.Eventually(t, patience, "the oldest stranger makes room", func() bool { return !connected(strangers[0]) })
		if d := time.Since(began); d >= within || !connected(strangers[1]) || !connected(third) {
			t.Errorf("after %v, the newer strangers are not the two that are connected", d)
		}
		check.Eventually(t, patience, "strangers are turned away when their time is over", func() bool {
			return !connected(third) && !connected(strangers[1])
		})
		if d := time.Since(began); d < within {
			t.Errorf("they were turned away after %v, before %v", d, within)
		}
		stays(t, "voter and member are connected", within, func() bool { return connected(voter) && connected(member) })
	})
}

func TestStrangerLimiterFindsThoseWhoBecomeStrangers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		newHost := hostsInMemory(t)
		fed := fsmtest.New(1, 1)
		server, member := newHost(fed.Nodes["a"][0]), newHost(fsmtest.Key("member"))
		access := newAccess(t, "a", fed.Document)
		remember(access, member.ID(), time.Second)

		limiter := newUnauthorizedLimiter(server, access, unauthorizedConnsMax, 200*time.Millisecond)
		closing(t, limiter)
		connect(t, member, server)
		check.Eventually(t, patience, "the member whose invitation ran out is turned away", func() bool {
			return server.Network().Connectedness(member.ID()) != network.Connected && member.Network().Connectedness(server.ID()) != network.Connected
		})
	})
}
