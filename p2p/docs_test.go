package p2p

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/manual"
)

const (
	documentPath = "../docs/reference/network.md"
	protocolPath = "../docs/spec/network.md"
)

func accessTable() string {
	var b strings.Builder
	b.WriteString("| protocol |")
	for _, r := range Roles() {
		fmt.Fprintf(&b, " %s |", r)
	}

	b.WriteString(" why |\n|---|" + strings.Repeat("---|", len(Roles())) + "---|\n")
	for _, rule := range Rules() {
		fmt.Fprintf(&b, "| `%s` |", rule.Protocol)
		for _, r := range Roles() {
			if slices.Contains(rule.From, r) {
				b.WriteString(" yes |")
			} else {
				b.WriteString(" – |")
			}
		}
		fmt.Fprintf(&b, " %s |\n", rule.Why)
	}

	return b.String()
}

func limitsTable() string {
	host, timing := defaultHostLimits(), defaultTiming()
	stream, join := Limits{}.withDefaults(), (&joinServer{}).limits().withDefaults()
	const mib = 1 << 20
	var b strings.Builder
	b.WriteString("| what | limit |\n|---|---|\n")
	for _, row := range [][2]any{
		{
			"connections per node (inbound, outbound)",
			fmt.Sprintf("%d (%d, %d)", host.conns, host.conns*3/4, host.conns*3/4),
		},
		{"connections per peer", host.connsPerPeer},
		{"connections per IPv4 address or IPv6 /56, except loopback", host.connsPerAddress},
		{
			"new connections per address",
			fmt.Sprintf("%d a second, %d at once", connsPerAddressPerSec, host.connsPerAddress),
		},
		{
			"connections unavailable to clients: inbound, per address",
			fmt.Sprintf("%d, %d", connsReservedForNodes, connsReservedPerSubnet),
		},
		{"time for an inbound handshake over TCP", dialTimeout},
		{"connections guaranteed to clients", clientConnsMin},
		{"connections from all clients", clientConnsMax},
		{
			"time before a client can be evicted: idle, with a stream",
			fmt.Sprintf("%v, %v", clientGracePeriod, clientTimeSlice),
		},
		{"connections from unauthenticated peers: total, per address", fmt.Sprintf("%d, %d", unauthorizedConnsMax, unauthorizedPerSubnetMax)},
		{"connections from introduced peers that are closed last, per address", protectedPerSubnetMax},
		{"introduced peers remembered", introducedMax},
		{"admission timeout for unauthenticated peers", unauthorizedAdmitTimeout},
		{"streams per node, per peer", fmt.Sprintf("%d, %d", host.streams, host.streamsPerPeer)},
		{
			"libp2p memory: total, per peer",
			fmt.Sprintf("%d MiB, %d MiB", host.memory/mib, host.memory/8/mib),
		},
		{
			"separate streams and memory of all peers that are not nodes: total; per address",
			fmt.Sprintf("%d, %d MiB; %d, %d MiB",
				outsiderStreams, outsiderMemory/mib, outsiderStreamsPerAddress, outsiderMemoryPerAddress/mib),
		},
		{
			"one message: request, response (a protocol may set its own)",
			fmt.Sprintf("%d KiB, %d KiB", stream.RequestBytesMax>>10, stream.ResponseBytesMax>>10),
		},
		{
			"message nesting, array elements, map pairs",
			fmt.Sprintf("%d, %d, %d", messageNestedMax, messageElementsMax, messagePairsMax),
		},
		{
			"concurrent requests per protocol: total, per peer",
			fmt.Sprintf("%d, %d", stream.ConcurrentMax, stream.PerPeerMax),
		},
		{"share of these that each role leaves free for each higher role", fmt.Sprintf("1/%d", reservedShare)},
		{"share of a protocol's streams for clients that the clients and strangers at one address may hold", fmt.Sprintf("1/%d", netutil.AddressShare)},
		{"additional streams per protocol reserved for each foreign voter", ForeignStreamsReserved},
		{"time to read a request, to handle it, to write the response, each", stream.Timeout},
		{"time until a stream is closed after its peer loses access", stream.RecheckInterval},
		{
			"`join` requests from one peer",
			fmt.Sprintf("%g a second, %d at once; from a client or an introduced peer %d times as many",
				join.PerPeerPerSecond, join.PerPeerBurst, join.ClientFactor),
		},
		{
			"`join` requests from introduced peers and, separately, other unauthenticated peers, except requests to join",
			fmt.Sprintf("%d a second, %d at once; from one address %d and %d",
				joinTotalPerSecond, joinTotalBurst, joinSubnetPerSecond, joinSubnetBurst),
		},
		{"one `join` request", fmt.Sprintf("%d KiB", JoinRequestBytesMax>>10)},
		{"federation document", fmt.Sprintf("%d KiB", federation.DocumentBytesMax>>10)},
		{"peers in one `join` response", fmt.Sprintf("%d, %d KiB", JoinPeersMax, JoinPeersBytesMax>>10)},
		{"read replicas remembered", ReplicaCacheMax},
		{"address book: peers, file size", fmt.Sprintf("%d, %d MiB", BookPeersMax, BookBytesMax/mib)},
		{"addresses per peer, address length", fmt.Sprintf("%d, %d bytes", AddressesMax, AddressBytesMax)},
		{"voters of its region that a read replica connects to (a voter connects to all)", 1},
		{"time until a read replica closes an unused connection to another voter", surplusTTL},
		{"read replicas that a node connects to (the next one in ID order)", 1},
		{"time before it switches to a nearer read replica", fmt.Sprintf("%v to %v", neighborTTL/2, neighborTTL)},
		{
			"voters of each other region that a voter connects to",
			fmt.Sprintf("%d; with more than %d regions %d", foreignPerRegion, manyRegions, foreignIfMany),
		},
		{"other regions that a standby voter connects to", standbyRegionsMax},
		{"backoff after a failed dial", fmt.Sprintf("%v, doubled up to %v, ±25%%", timing.redialMin, timing.redialMax)},
		{
			"interval of peer exchanges",
			fmt.Sprintf("%v, up to %v while they bring nothing new, ±25%%",
				timing.exchangeInterval, timing.exchangeInterval<<exchangeDoublingsMax),
		},
		{
			"unanswered pings before a connection is closed",
			fmt.Sprintf("%d, one every %v, timeout %v", pingFailuresMax, timing.pingInterval, timing.pingTimeout),
		},
	} {
		fmt.Fprintf(&b, "| %v | %v |\n", row[0], row[1])
	}

	return b.String()
}

// connectionLimitsTable returns the rows of limitsTable that operators need.
func connectionLimitsTable() string {
	table := "| what | limit |\n|---|---|\n"
	for row := range strings.Lines(limitsTable()) {
		if strings.Contains(row, "connections") && !strings.Contains(row, "introduced") {
			table += row
		}
	}

	return table
}

// TestNetworkDocument checks that the tables in the manual match the code. After a change:
// go test ./p2p -run TestNetworkDocument -rewrite
func TestNetworkDocument(t *testing.T) {
	manual.CheckPart(t, protocolPath, "access", accessTable())
	manual.CheckPart(t, protocolPath, "limits", limitsTable())
	manual.CheckPart(t, documentPath, "connection limits", connectionLimitsTable())

	text := manual.Read(t, documentPath)
	for _, says := range []string{"--announce", "--join", "NAT", "hole", "relay", "port"} {
		if !strings.Contains(text, says) {
			t.Errorf("%s does not speak of %q", documentPath, says)
		}
	}
}
