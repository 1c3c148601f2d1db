package p2p

import (
	"maps"
	"net/netip"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
)

// A port is under pressure after pressureRefusalsMin refusals in the current window and the one before it.
const (
	pressureRefusalsMin  = 100
	pressureWindow       = 30 * time.Second
	pressureAddressesMax = 4096 // counted separately in one window
)

// Pressure describes what a host refuses at the limits of its port.
type Pressure struct {
	// Refusals counts the connections, streams and requests that the host has refused or evicted since its start.
	Refusals int64
	// Fullest is the IPv4 address, IPv6 /56 or "loopback" with the most connections, streams and recent refusals. It is
	// empty unless the port is under pressure.
	Fullest string
}

// PressureOf returns the pressure on a host's port. It is zero for a host that is simulated or does not listen.
func PressureOf(h host.Host) Pressure {
	if resources := splitResourcesOf(h); resources != nil {
		return resources.pressure()
	}
	return Pressure{}
}

// countRefusal records that a limit of this package has refused or evicted something from a subnet.
func countRefusal(h host.Host, subnet netip.Prefix) {
	if resources := splitResourcesOf(h); resources != nil {
		resources.countRefusal(subnet)
	}
}

// splitResourcesOf returns nil for a host that is simulated or does not listen.
func splitResourcesOf(h host.Host) (resources *splitResources) {
	if assembled, ok := h.(*assembledHost); ok {
		resources, _ = assembled.swarm.ResourceManager().(*splitResources)
	}
	return resources
}

// countRefusal records a refusal. Under pressure, it logs a warning once per window.
func (r *splitResources) countRefusal(subnet netip.Prefix) {
	r.mu.Lock()
	inWindow := r.refusals.add(subnet)
	r.mu.Unlock()

	if inWindow == pressureRefusalsMin {
		r.log.Warn("the peer port is refusing connections or streams, because of a flood or of many clients "+
			"behind one address", "fullest_address", r.pressure().Fullest)
	}
}

func (r *splitResources) pressure() Pressure {
	r.mu.Lock()
	defer r.mu.Unlock()

	result := Pressure{Refusals: r.refusals.total}
	r.refusals.advanceWindow()
	if r.refusals.current.count+r.refusals.previous.count < pressureRefusalsMin {
		return result
	}

	// Refusals alone would blame the victims of many addresses that each stay within their limits. What is open now
	// would miss an address that connects and leaves too fast.
	demand := maps.Clone(r.connsBySubnet)
	for subnet := range r.connsBySubnet {
		demand[subnet] += r.outsiderStreamsOf(subnet)
	}
	for _, window := range []refusalWindow{r.refusals.current, r.refusals.previous} {
		for subnet, count := range window.bySubnet {
			demand[subnet] += count
		}
	}

	most := 0
	for subnet, count := range demand {
		if count > most {
			most = count
			result.Fullest = describeSubnet(subnet)
		}
	}
	return result
}

// outsiderStreamsOf returns the number of streams that the outsiders in a subnet have opened and not closed.
func (r *splitResources) outsiderStreamsOf(subnet netip.Prefix) (streams int) {
	_ = r.outsiders.ViewPeer(accountName(subnet), func(scope network.PeerScope) error {
		streams = scope.Stat().NumStreamsInbound
		return nil
	})
	return streams
}

// describeSubnet returns a result of [Subnet] as a firewall rule would name it.
func describeSubnet(subnet netip.Prefix) string {
	switch {
	case !subnet.IsValid():
		return "loopback"
	case subnet.IsSingleIP():
		return subnet.Addr().String()
	default:
		return subnet.String()
	}
}

// refusalCounts counts refusals in total, and by subnet for the last two windows. So an address is no longer named a
// minute after an operator has blocked it.
type refusalCounts struct {
	total             int64
	windowStart       time.Time // of current
	current, previous refusalWindow
}

type refusalWindow struct {
	count    int
	bySubnet map[netip.Prefix]int
}

// add counts a refusal, and returns the count of the current window.
func (c *refusalCounts) add(subnet netip.Prefix) int {
	c.advanceWindow()
	c.total++
	c.current.count++

	if c.current.bySubnet[subnet] > 0 || len(c.current.bySubnet) < pressureAddressesMax {
		c.current.bySubnet[subnet]++
	}
	return c.current.count
}

// advanceWindow begins a new window if the current one has ended.
func (c *refusalCounts) advanceWindow() {
	start := time.Now().Truncate(pressureWindow)
	if start.Equal(c.windowStart) {
		return
	}

	c.previous = refusalWindow{}
	if start.Sub(c.windowStart) == pressureWindow {
		c.previous = c.current
	}
	c.current = refusalWindow{bySubnet: map[netip.Prefix]int{}}
	c.windowStart = start
}
