package auth

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/test/kit/testhosts"
)

// requestOf returns the request of a named key, from the address 10.0.0.site.
func requestOf(name string, site int) PendingRequest {
	address := netip.AddrFrom4([4]byte{10, 0, 0, byte(site)})
	return PendingRequest{Key: fsmtest.Key(name).Public(), Role: grant.ReadReplica, Address: address}
}

func fingerprintOf(name string) string { return connect.Fingerprint(fsmtest.Key(name).Public()) }

// floodRequests adds one request more than there are places, each from its own address.
func floodRequests(p *PendingRequests) {
	for i := range PendingMax + 1 {
		p.Add(requestOf(fmt.Sprint("flood-", i), i))
	}
}

func wantListed(t *testing.T, p *PendingRequests, when string, want int) {
	t.Helper()
	if got := len(p.list("")); got != want {
		t.Errorf("%s, %d requests are listed, want %d", when, got, want)
	}
}

func TestPendingRequests_AreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p PendingRequests
		for i := range PendingPerSiteMax + 1 {
			p.Add(requestOf(fmt.Sprint("neighbor-", i), 200))
		}
		wantListed(t, &p, "after a flood from one address", PendingPerSiteMax)

		floodRequests(&p)
		wantListed(t, &p, "after a flood from many addresses", PendingMax)

		other := requestOf("other", 200)
		other.Role = grant.Reader
		p.Add(other)
		wantListed(t, &p, "after a request for another role", PendingMax+1)

		<-time.After(PendingTTL - time.Second)
		p.Add(requestOf("neighbor-0", 200))
		wantListed(t, &p, "just before their end", PendingMax+1)

		<-time.After(time.Second)
		wantListed(t, &p, "when only one was repeated", 1)
	})
}

func TestPendingRequests_ReserveSlotForNamedFingerprint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p PendingRequests
		floodRequests(&p)

		for i := range ReservedMax + 1 {
			name := fmt.Sprint("node-", i)
			p.Add(requestOf(name, 1))
			if found := p.list(fingerprintOf(name)); len(found) != 0 {
				t.Fatalf("%s had a place before it was named", name)
			}

			p.Add(requestOf(name, 1))
			if found := p.list(fingerprintOf(name)); (len(found) == 1) != (i < ReservedMax) {
				t.Fatalf("after %d reservations, %s has %d places", i, name, len(found))
			}
		}

		// A request cannot keep a place by itself that an operator no longer asks for.
		<-time.After(PendingTTL - time.Second)
		floodRequests(&p)
		p.Add(requestOf("node-0", 1))
		<-time.After(time.Second)
		wantListed(t, &p, "after the reservations have ended", PendingMax)
	})
}

func TestPendingRequests_AreCollectedFromAllVoters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := testhosts.InMemory(t, 3, 1)
		asked, flooded, down, replica := hosts.Nodes[0], hosts.Nodes[1], hosts.Nodes[2], hosts.Nodes[3]
		var own, theirs PendingRequests
		defer theirs.Serve(flooded.Host, flooded.Access).Close()

		floodRequests(&theirs)
		own.Add(requestOf("flood-0", 0))
		own.Add(requestOf("local", 0))
		others := []peer.ID{flooded.ID(), down.ID()}
		all, silent := own.Collect(t.Context(), asked.Host, others, "")
		if len(all) != PendingMax+1 || !slices.Equal(silent, others[1:]) {
			t.Errorf("a voter lists %d requests and misses %v, want %d and %v", len(all), silent, PendingMax+1, others[1:])
		}

		own.Collect(t.Context(), asked.Host, others, fingerprintOf("node"))
		theirs.Add(requestOf("node", 7))
		found, _ := own.Collect(t.Context(), asked.Host, others, fingerprintOf("node"))
		if len(found) != 1 || found[0].Public().Address != "10.0.0.7" {
			t.Errorf("for a named fingerprint, a voter finds %+v; want the request from 10.0.0.7", found)
		}

		if all, _ := new(PendingRequests).Collect(t.Context(), replica.Host, others, ""); len(all) != 0 {
			t.Errorf("a read replica has read %d requests", len(all))
		}
	})
}
