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
func ContactAddresses(s *wire.Status, peers []wire.Peer) []string {
	seenAt := map[string][]string{s.PeerID: s.Addresses}
	for i := range peers {
		if peers[i].PeerID != s.PeerID {
			seenAt[peers[i].PeerID] = peers[i].Addresses
		}
	}

	var answering, silent [][]string
	for _, v := range s.Voters {
		addresses := withSeen(bestAddresses(v.Addresses), bestAddresses(seenAt[v.PeerID]))
		for i := range addresses {
			addresses[i] += "/p2p/" + v.PeerID
		}

		switch {
		case v.Suffrage != wire.RoleVoter || len(addresses) == 0:
		case v.Silent:
			silent = append(silent, addresses)
		default:
			answering = append(answering, addresses)
		}
	}

	voters := slices.Concat(answering, silent)
	return slices.Concat(voters[:min(len(voters), contactVotersMax)]...)
}

// withSeen adds where a voter was seen to its recorded addresses, because it may have moved. A name moves with it.
func withSeen(recorded, seen []string) []string {
	switch {
	case len(recorded) == 0:
		return seen
	case len(seen) == 0 || isName(recorded[0]) || slices.Contains(recorded, seen[0]):
		return recorded
	default:
		return append(recorded[:min(len(recorded), addressesPerVoterMax-1)], seen[0])
	}
}

// bestAddresses returns a few multiaddrs of one node, without /p2p. Names outlast IP addresses, so they replace them.
// Loopback addresses are the last resort. An announced localhost, such as a container's published port, takes only the
// last place, because other machines cannot use it.
func bestAddresses(all []string) []string {
	// TCP comes first, because firewalls drop UDP more often.
	all = slices.SortedStableFunc(slices.Values(all), func(a, b string) int {
		return cmp.Compare(strings.Count(a, "/udp/"), strings.Count(b, "/udp/"))
	})

	var names, routed, local, published []string
	for _, address := range all {
		address, _, _ = strings.Cut(address, "/p2p/")
		switch {
		case isLocalhost(address):
			published = append(published, address)
		case isName(address):
			names = append(names, address)
		case strings.HasPrefix(address, "/ip4/127."), strings.HasPrefix(address, "/ip6/::1/"):
			local = append(local, address)
		default:
			routed = append(routed, address)
		}
	}

	best := names
	if len(best) == 0 {
		best = routed
	}
	if len(best) == 0 {
		best = local
	}

	published = published[:min(len(published), 1)]
	best = best[:min(len(best), addressesPerVoterMax-len(published))]
	return append(best, published...)
}

// isName reports whether a multiaddr has a DNS name that other machines can resolve.
func isName(address string) bool { return strings.HasPrefix(address, "/dns") && !isLocalhost(address) }

func isLocalhost(address string) bool { return strings.Contains(address, "/localhost/") }
