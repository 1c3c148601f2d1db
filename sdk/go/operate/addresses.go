package operate

import (
	"cmp"
	"slices"
	"strings"

	"github.com/bizra/bizra/sdk/wire"
)

// An invitation lists several voters so that it still works if one is down. Listing more would make the code too long
// to paste.
const (
	contactVotersMax     = 3
	addressesPerVoterMax = 3
)

// ContactAddresses returns /p2p multiaddrs for up to three voters, responsive voters first. It uses both the addresses
// recorded in the ledger and those that the node has observed.
func ContactAddresses(status *wire.Status, peers []wire.Peer) []string {
	observed := map[string][]string{status.PeerID: status.Addresses}
	for i := range peers {
		if peers[i].PeerID != status.PeerID {
			observed[peers[i].PeerID] = peers[i].Addresses
		}
	}

	var responsive, silent [][]string
	for _, v := range status.Voters {
		addresses := addObservedAddress(bestAddresses(v.Addresses), bestAddresses(observed[v.PeerID]))
		for i := range addresses {
			addresses[i] += "/p2p/" + v.PeerID
		}

		switch {
		case v.Suffrage != wire.RoleVoter || len(addresses) == 0:
		case v.Silent:
			silent = append(silent, addresses)
		default:
			responsive = append(responsive, addresses)
		}
	}

	voters := slices.Concat(responsive, silent)
	return slices.Concat(voters[:min(len(voters), contactVotersMax)]...)
}

// addObservedAddress returns a voter's recorded addresses plus the first one at which it was observed, because it may
// have moved. A recorded DNS name needs no such addition, because it follows the voter.
func addObservedAddress(recorded, observed []string) []string {
	switch {
	case len(recorded) == 0:
		return observed
	case len(observed) == 0 || hasDNSName(recorded[0]) || slices.Contains(recorded, observed[0]):
		return recorded
	default:
		return append(recorded[:min(len(recorded), addressesPerVoterMax-1)], observed[0])
	}
}

// bestAddresses selects at most addressesPerVoterMax of one node's multiaddrs, and strips their /p2p suffix.
func bestAddresses(all []string) []string {
	// TCP comes first, because firewalls drop UDP more often.
	all = slices.SortedStableFunc(slices.Values(all), func(a, b string) int {
		return cmp.Compare(strings.Count(a, "/udp/"), strings.Count(b, "/udp/"))
	})

	var dnsNames, routable, loopback, published []string
	for _, address := range all {
		address, _, _ = strings.Cut(address, "/p2p/")
		switch {
		case isLocalhost(address):
			published = append(published, address)
		case hasDNSName(address):
			dnsNames = append(dnsNames, address)
		case strings.HasPrefix(address, "/ip4/127."), strings.HasPrefix(address, "/ip6/::1/"):
			loopback = append(loopback, address)
		default:
			routable = append(routable, address)
		}
	}

	// DNS names outlast IP addresses, so they replace them. Loopback addresses are the last resort.
	best := dnsNames
	if len(best) == 0 {
		best = routable
	}
	if len(best) == 0 {
		best = loopback
	}

	// An announced localhost, such as a container's published port, gets only the last place, because other machines
	// cannot use it.
	published = published[:min(len(published), 1)]
	best = best[:min(len(best), addressesPerVoterMax-len(published))]
	return append(best, published...)
}

// hasDNSName reports whether a multiaddr has a DNS name that other machines can resolve.
func hasDNSName(address string) bool {
	return strings.HasPrefix(address, "/dns") && !isLocalhost(address)
}

func isLocalhost(address string) bool { return strings.Contains(address, "/localhost/") }
