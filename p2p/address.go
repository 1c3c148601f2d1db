package p2p

import (
	"crypto/ed25519"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// Limits of addresses.
const (
	AddressBytesMax = 256
	AddressesMax    = 8 // stored or sent for one peer
)

const (
	dialFormat = "/ip4/203.0.113.7/tcp/4420/p2p/12D3KooW… or /dns4/node.example.org/udp/4420/quic-v1/p2p/12D3KooW… " +
		"(a node prints its address on startup, and `bizra status` on a voter shows it)"
	listenFormat = "/ip4/0.0.0.0/tcp/4420 or /ip4/0.0.0.0/udp/4420/quic-v1, without /p2p"
)

// ParseAddress parses the multiaddr of a node to dial. It must end in /p2p/ID. Errors show the expected form.
func ParseAddress(text string) (peer.AddrInfo, error) {
	fail := func(reason string) (peer.AddrInfo, error) {
		return peer.AddrInfo{}, fmt.Errorf("invalid address %q: %s: the format is %s",
			abbreviate(text), reason, dialFormat)
	}
	if len(text) > AddressBytesMax {
		return fail(fmt.Sprintf("length is %d bytes (limit %d)", len(text), AddressBytesMax))
	}

	m, err := ma.NewMultiaddr(text)
	if err != nil {
		return fail(err.Error())
	}

	transport, id := peer.SplitAddr(m)
	if id == "" {
		return fail("it must end in /p2p/ and the node ID, which authenticates the node")
	}
	if _, err := NodeKey(id); err != nil {
		return fail(err.Error())
	}
	if reason := unusableReason(transport); reason != "" {
		return fail(reason)
	}
	return peer.AddrInfo{ID: id, Addrs: []ma.Multiaddr{transport}}, nil
}

// CheckTypedAddress returns the error of [ParseAddress] for an address from the command line, where a user may have
// given the path of a file instead. Never call it with an address from a peer.
func CheckTypedAddress(text string) error {
	_, err := ParseAddress(text)
	if info, statErr := os.Stat(text); err != nil && statErr == nil && info.Mode().IsRegular() {
		return fmt.Errorf("a multiaddr cannot be read from a file: pass `\"$(cat %s)\"` instead", format.Path(text))
	}
	return err
}

// ParseAddresses parses the addresses of nodes to dial and groups them by node, in the given order. It skips the
// addresses of self.
func ParseAddresses(self peer.ID, addresses []string) ([]peer.AddrInfo, error) {
	var nodes []peer.AddrInfo
	for _, text := range addresses {
		node, err := ParseAddress(text)
		if err != nil {
			return nil, err
		}
		if node.ID == self {
			continue
		}
		if i := slices.IndexFunc(nodes, func(n peer.AddrInfo) bool { return n.ID == node.ID }); i >= 0 {
			nodes[i].Addrs = append(nodes[i].Addrs, node.Addrs...)
		} else {
			nodes = append(nodes, node)
		}
	}

	return nodes, nil
}

// ParseListen parses a multiaddr to listen on or to announce.
func ParseListen(text string) (ma.Multiaddr, error) {
	m, err := ma.NewMultiaddr(text)
	if err != nil {
		return nil, fmt.Errorf("invalid address %q: %w: the format is %s", abbreviate(text), err, listenFormat)
	}
	if _, id := peer.SplitAddr(m); id != "" {
		return nil, fmt.Errorf("invalid address %q: it must not contain a /p2p part: the format is %s",
			abbreviate(text), listenFormat)
	}
	if reason := unusableReason(m); reason != "" {
		return nil, fmt.Errorf("invalid address %q: %s: the format is %s", abbreviate(text), reason, listenFormat)
	}
	return m, nil
}

func parseListenAll(addresses []string) (addrs []ma.Multiaddr, err error) {
	for _, t := range addresses {
		m, err := ParseListen(t)
		if err != nil {
			return nil, err
		}
		addrs = append(addrs, m)
	}
	return addrs, nil
}

// unusableReason returns why a node can't be reached at an address, or "" if it can. A usable address consists of a
// host, then TCP or QUIC, and nothing else.
func unusableReason(m ma.Multiaddr) string {
	if len(m) > 1 && slices.Contains([]int{ma.P_IP4, ma.P_IP6, ma.P_DNS, ma.P_DNS4, ma.P_DNS6}, m[0].Code()) {
		tcp := len(m) == 2 && m[1].Code() == ma.P_TCP
		quic := len(m) == 3 && m[1].Code() == ma.P_UDP && m[2].Code() == ma.P_QUIC_V1
		if tcp || quic {
			return ""
		}
	}
	return "it must be an /ip4, /ip6, /dns, /dns4 or /dns6 host followed by /tcp/PORT or /udp/PORT/quic-v1"
}

// parseDialable parses untrusted addresses. It strips the /p2p part, and drops duplicates and addresses that can't be
// dialed.
func parseDialable(addresses []string) (addrs []ma.Multiaddr) {
	for _, t := range addresses {
		if len(t) > AddressBytesMax {
			continue
		}
		if m, err := ma.NewMultiaddr(t); err == nil {
			addrs = appendDialable(addrs, m)
		}
	}
	return addrs
}

// Dialable parses the addresses that another node has sent for one peer. It returns up to [AddressesMax] usable ones.
func Dialable(addresses []string) []ma.Multiaddr {
	return parseDialable(filterDialable(addresses, nil))
}

// filterDialable returns up to [AddressesMax] distinct dialable addresses, normalized by [parseDialable]. The addresses
// in known have been validated before, so it does not parse them again.
func filterDialable(addresses, known []string) (list []string) {
	for _, a := range addresses {
		parsed := []string{a}
		if !slices.Contains(known, a) {
			parsed = addrStrings(parseDialable(parsed))
		}
		if len(parsed) > 0 && !slices.Contains(list, parsed[0]) {
			list = append(list, parsed[0])
		}
		if len(list) == AddressesMax {
			break
		}
	}
	return list
}

// appendDialable appends m to addrs without its /p2p part, unless it can't be dialed, is too long or is already there.
func appendDialable(addrs []ma.Multiaddr, m ma.Multiaddr) []ma.Multiaddr {
	m, _ = peer.SplitAddr(m)
	if unusableReason(m) != "" || len(m.String()) > AddressBytesMax ||
		manet.IsIPUnspecified(m) || ma.Contains(addrs, m) {
		return addrs
	}
	return append(addrs, m)
}

func addrStrings(addrs []ma.Multiaddr) []string {
	out := make([]string, len(addrs))
	for i, a := range addrs {
		out[i] = a.String()
	}
	return out
}

// peerIDPrefix comes before the key in the ID of an Ed25519 peer: the headers of an identity multihash and of libp2p's
// protobuf for keys. See https://github.com/libp2p/specs/blob/master/peer-ids/peer-ids.md. Nodes convert IDs for nearly
// every message, and libp2p's functions take many times longer.
const peerIDPrefix = "\x00\x24\x08\x01\x12\x20"

// PeerID returns the libp2p peer ID for an Ed25519 public key.
func PeerID(key federation.Key) peer.ID {
	return peer.ID(peerIDPrefix + string(key[:]))
}

// HostKey converts a node's key for libp2p.
func HostKey(key *pci.PrivateKey) crypto.PrivKey {
	seed := key.Seed()
	private, _ := crypto.UnmarshalEd25519PrivateKey(ed25519.NewKeyFromSeed(seed[:])) // only fails for another length
	return private
}

// NodeKey returns the Ed25519 public key in a peer ID. It returns an error for other kinds of key, which nodes can't
// have.
func NodeKey(id peer.ID) (federation.Key, error) {
	key, hasPrefix := strings.CutPrefix(string(id), peerIDPrefix)
	if !hasPrefix || len(key) != ed25519.PublicKeySize {
		return federation.Key{}, fmt.Errorf("peer %v: its ID does not contain the required Ed25519 key", id)
	}
	return federation.Key([]byte(key)), nil
}

// ParseNode parses a node's identity: a peer ID (12D3KooW…) or 64 hexadecimal digits of its Ed25519 public key.
func ParseNode(text string) (peer.ID, error) {
	if key, err := federation.ParseKey(text); err == nil {
		return PeerID(key), nil
	}

	id, err := peer.Decode(text)
	if err != nil {
		return "", fmt.Errorf("%q is neither a peer ID (12D3KooW…) nor a node key of 64 hexadecimal digits",
			abbreviate(text))
	}
	if _, err := NodeKey(id); err != nil {
		return "", err
	}
	return id, nil
}

const abbreviatedBytes = 120

// abbreviate shortens untrusted text for an error or a log line.
func abbreviate(text string) string {
	if len(text) <= abbreviatedBytes {
		return text
	}
	return text[:abbreviatedBytes] + "…"
}

// AddressRecorder returns a function that stores a voter's addresses as hints, so that the host can dial it when
// a stream is opened. They may expire after two minutes.
func AddressRecorder(h host.Host) func(peer.ID, []string) {
	return func(p peer.ID, addresses []string) {
		// In the peerstore, they could slip into a running dial of the trusted addresses.
		if d := dialerOf(h); d != nil && d.isVoter(p) {
			if d.manager.book.Learn(p, addresses) {
				clearDialBackoff(h, p) // the dialer tries no hints during the backoff of the old addresses
			}
			return
		}

		for _, a := range addresses {
			if m, err := ma.NewMultiaddr(a); err == nil { // validated when the ledger entry was created
				h.Peerstore().AddAddr(p, m, peerstore.TempAddrTTL)
			}
		}
	}
}

// FromHostPort converts HOST:PORT to a TCP multiaddr. It returns any other input unchanged.
func FromHostPort(text string) string {
	name, port, err := net.SplitHostPort(text)
	if err != nil || name == "" || strings.Contains(text, "/") {
		return text
	}

	kind := "dns"
	if ip, err := netip.ParseAddr(name); err == nil && ip.Is4() {
		kind = "ip4"
	} else if err == nil {
		kind = "ip6"
	}
	return "/" + kind + "/" + name + "/tcp/" + port
}
