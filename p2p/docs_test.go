package p2p

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/manual"
)

const documentPath = "../docs/reference/network.md"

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
			"connections of a host (inbound, outbound)",
			fmt.Sprintf("%d (%d, %d)", host.conns, host.conns*3/4, host.conns*3/4),
		},
		{"connections of one peer", host.connsPerPeer},
		{"connections of one IPv4 address or IPv6 /56, except loopback", host.connsPerAddress},
		{
			"new connections of one such address",
			fmt.Sprintf("%d a second, %d at once", connsPerAddressPerSec, host.connsPerAddress),
		},
		{
			"connections that clients leave free: inbound, of one address",
			fmt.Sprintf("%d, %d", connsSpare, connsSpareAddress),
		},
		{"connections that clients get however many nodes are connected", clientConnsMin},
		{"connections of all clients", clientConnsMax},
		{
			"time until a client must make room: without a stream, with one",
			fmt.Sprintf("%v, %v", clientGrace, clientTurn),
		},
		{"connections from strangers, of one address", fmt.Sprintf("%d, %d", strangerConnsMax, strangerConnsPerSiteMax)},
		{"connections of introduced strangers at one address that are closed last", sparedPerSiteMax},
		{"introduced strangers that a node remembers", introducedMax},
		{"time until a stranger must be admitted", strangerAdmitTimeout},
		{"streams of a host, of one peer", fmt.Sprintf("%d, %d", host.streams, host.streamsPerPeer)},
		{
			"memory that libp2p may reserve, for one peer",
			fmt.Sprintf("%d MiB, %d MiB", host.memory/mib, host.memory/8/mib),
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
			"concurrent requests of one protocol, from one peer",
			fmt.Sprintf("%d, %d", stream.ConcurrentMax, stream.PerPeerMax),
		},
		{"share of these that each role leaves free for each higher role", fmt.Sprintf("1/%d", reservedShare)},
		{"further streams of one protocol that are reserved for each voter of another region", ForeignStreamsReserved},
		{"time to read a request, to handle it, to write the response, each", stream.Timeout},
		{"time until an open stream ends after its peer lost access", stream.RecheckInterval},
		{
			"`join` requests from one peer",
			fmt.Sprintf("%g a second, %d at once; from a client or an introduced stranger %d times as many",
				join.PerPeerPerSecond, join.PerPeerBurst, join.ClientFactor),
		},
		{
			"`join` requests from introduced strangers, and again from other strangers, except requests to join",
			fmt.Sprintf("%d a second, %d at once; from one address %d and %d",
				strangerTotalPerSecond, strangerTotalBurst, strangerSitePerSecond, strangerSiteBurst),
		},
		{"one `join` request", fmt.Sprintf("%d KiB", JoinRequestBytesMax>>10)},
		{"federation document", fmt.Sprintf("%d KiB", federation.DocumentBytesMax>>10)},
		{"peers in one `join` response", fmt.Sprintf("%d, %d KiB", JoinPeersMax, JoinPeersBytesMax>>10)},
		{"members that a node remembers", AdmissionsMax},
		{"address book: peers, file size", fmt.Sprintf("%d, %d MiB", BookPeersMax, BookBytesMax/mib)},
		{"addresses of one peer, length of an address", fmt.Sprintf("%d, %d bytes", AddressesMax, AddressBytesMax)},
		{"voters of its region that a member connects to (a voter connects to all)", 1},
		{"time until a member closes an unused connection to another voter", surplusTTL},
		{"members that a node connects to (the next one in ID order)", 1},
		{"time before it switches to a nearer member", fmt.Sprintf("%v to %v", neighborTTL/2, neighborTTL)},
		{
			"voters of each other region that a voter connects to",
			fmt.Sprintf("%d; with more than %d regions %d", foreignPerRegion, manyRegions, foreignIfMany),
		},
		{"other regions that a standby voter connects to", standbyRegionsMax},
		{"wait after a failed dial", fmt.Sprintf("%v, doubled up to %v, ±25%%", timing.redialMin, timing.redialMax)},
		{
			"interval of peer exchanges",
			fmt.Sprintf("%v, up to %v while they bring nothing new, ±25%%",
				timing.exchange, timing.exchange<<exchangeDoublingsMax),
		},
		{
			"unanswered pings before a connection is closed",
			fmt.Sprintf("%d, one every %v, timeout %v", pingFailuresMax, timing.ping, timing.pingTimeout),
		},
	} {
		fmt.Fprintf(&b, "| %v | %v |\n", row[0], row[1])
	}

	return b.String()
}

// TestNetworkDocument checks that the tables for operators match the code. After a change:
// go test ./p2p -run TestNetworkDocument -rewrite
func TestNetworkDocument(t *testing.T) {
	manual.CheckPart(t, documentPath, "access", accessTable())
	manual.CheckPart(t, documentPath, "limits", limitsTable())

	text := manual.Read(t, documentPath)
	for _, says := range []string{"--announce", "--join", "NAT", "hole", "relay", "port"} {
		if !strings.Contains(text, says) {
			t.Errorf("%s does not speak of %q", documentPath, says)
		}
	}
}
