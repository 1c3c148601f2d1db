package p2p

import (
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

func refuseAddress(r *splitResources, address string, count int) {
	for range count {
		r.countRefusal(Subnet(netip.MustParseAddr(address)))
	}
}

func TestPressure_NamesAddressWhileItIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestResources(t)
		var log strings.Builder
		r.log = slog.New(slog.NewTextHandler(&log, nil))

		refuseAddress(r, "192.0.2.1", pressureRefusalsMin-1)
		check.Equal(t, r.pressure(), Pressure{Refusals: pressureRefusalsMin - 1})
		refuseAddress(r, "192.0.2.1", 1)
		check.Equal(t, r.pressure().Fullest, "192.0.2.1")

		refuseAddress(r, "192.0.2.1", 10_000)
		if warnings := strings.Count(log.String(), "fullest_address=192.0.2.1"); warnings != 1 {
			t.Errorf("logged %d warnings in one window:\n%s", warnings, &log)
		}

		// An operator has blocked that address, and a weaker flood remains.
		for _, want := range []string{"192.0.2.1", "2001:db8::/56"} {
			<-time.After(pressureWindow)
			refuseAddress(r, "2001:db8::1", pressureRefusalsMin)
			check.Equal(t, r.pressure().Fullest, want)
		}

		<-time.After(2 * pressureWindow)
		check.Equal(t, r.pressure(), Pressure{Refusals: 10_000 + 3*pressureRefusalsMin})
	})
}

func TestPressure_NamesHolderOfStreamsInsteadOfItsVictim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestResources(t)
		for i := range outsiderStreams / outsiderStreamsPerAddress {
			conn := acceptFrom(t, r, peer.ID(fmt.Sprint(i)), fmt.Sprint("/ip4/192.0.2.", i))
			openRequests(r, conn, outsiderStreamsPerAddress)
		}

		openRequests(r, acceptFrom(t, r, "victim", "/ip4/198.51.100.1"), pressureRefusalsMin)
		if fullest := r.pressure().Fullest; !strings.HasPrefix(fullest, "192.0.2.") {
			t.Errorf("the fullest address is %q, want one of those that hold the streams", fullest)
		}
	})
}

func TestPressure_CountsRefusedConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestResources(t)
		for range defaultHostLimits().connsPerAddress + pressureRefusalsMin {
			_, _ = r.OpenConnection(network.DirInbound, true, ma.StringCast("/ip4/192.0.2.1/tcp/1"))
		}
		check.Equal(t, r.pressure(), Pressure{Refusals: pressureRefusalsMin, Fullest: "192.0.2.1"})
	})
}

func TestPressure_BoundsCountedAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestResources(t)
		for i := range pressureAddressesMax + 1 {
			refuseAddress(r, fmt.Sprintf("10.0.%d.%d", i/256, i%256), 1)
		}
		check.Equal(t, len(r.refusals.current.bySubnet), pressureAddressesMax)
		check.Equal(t, r.pressure().Refusals, pressureAddressesMax+1)
	})
}

func TestPressure_CountsEvictedStrangers(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 1)
	h := newHost(t, fed.Nodes["a"][0])
	closeOnCleanup(t, newUnauthorizedLimiter(h, newAccess(t, "a", fed.Document), 1, patience))
	for i := range 3 {
		connect(t, newHostWith(t, Config{Key: fsmtest.Key(fmt.Sprint("stranger ", i))}), h)
	}

	check.Eventually(t, patience, "two evictions are counted", func() bool { return PressureOf(h).Refusals >= 2 })
}
