package p2p

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
)

// inFrontOfAVoter runs a test with a voter of region a whose ledger has had an earlier document, and a function that
// connects a new peer to it.
func inFrontOfAVoter(t *testing.T, fed *fsmtest.Federation, run func(*testing.T, host.Host, func(string) host.Host)) {
	synctest.Test(t, func(t *testing.T) {
		newHost := hostsInMemory(t)
		voter := newHost(fed.Nodes["a"][0])
		access := newAccess(t, "a", fed.Document)
		closing(t, NewUnauthorizedLimiter(voter, access))
		newPeerManagerFor(t, voter, access, PeerManagerConfig{
			Documents: func() Known { return Known{earlierDigest()} },
			Voters:    func(int64, func(peer.ID) []string) ([]byte, error) { return Marshal("the voters") },
			AccessRequests: func(_ context.Context, from AccessRequester) (AccessResponse, error) {
				return AccessResponse{Status: AccessStatus{Accepted: from.Introduced}}, nil
			},
		})

		run(t, voter, func(name string) host.Host {
			h := newHost(fsmtest.Key(name))
			connect(t, h, voter)
			return h
		})
	})
}

func earlierDigest() [32]byte { return [32]byte{7} }

func TestAStrangerReadsOnlyIfItKnowsTheFederation(t *testing.T) {
	fed := fsmtest.New(2, 1)
	digest := fed.Document.Digest()
	own := func(known ...[32]byte) func(peer.ID) []Tag {
		return func(id peer.ID) (tags []Tag) {
			for _, value := range known {
				tags = append(tags, TagOf(id, value))
			}
			return tags
		}
	}

	inFrontOfAVoter(t, fed, func(t *testing.T, voter host.Host, dial func(string) host.Host) {
		for name, c := range map[string]struct {
			tags  func(peer.ID) []Tag
			reads bool
		}{
			"nothing":                  {own(), false},
			"a zero digest":            {own([32]byte{}), false},
			"another peer's tag":       {func(peer.ID) []Tag { return own(digest)(voter.ID()) }, false},
			"too many guesses":         {own(append(make([][32]byte, knownMax), digest)...), false},
			"as many as it may":        {own(append(make([][32]byte, knownMax-1), digest)...), true},
			"an earlier document":      {own(earlierDigest()), true},
			"another region's log key": {own(fed.LogKeys["b"].Public()), true},
		} {
			h := dial(name)
			var joined, voters, access joinResponse
			tags := c.tags(h.ID())
			err := errors.Join(
				Call(t.Context(), h, voter.ID(), ProtocolJoin, &joinRequest{Known: tags}, &joined),
				Call(t.Context(), h, voter.ID(), ProtocolJoin, &joinRequest{VotersFrom: new(int64(0))}, &voters),
				Call(t.Context(), h, voter.ID(), ProtocolJoin, &joinRequest{AccessRequest: &AccessRequest{}}, &access),
			)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}

			for what, got := range map[string]bool{
				"the document":    joined.Document != nil,
				"the region":      joined.Region != "",
				"the voters":      voters.Voters != nil,
				"an introduction": access.AccessResponse.Status.Accepted,
			} {
				if got != c.reads {
					t.Errorf("a stranger that shows %s gets %s: %v, want %v", name, what, got, c.reads)
				}
			}
		}
	})
}

// A script may start a container's program many times a second, and each start joins again.
func TestAnIntroducedStrangerHasTheRateOfAClient(t *testing.T) {
	fed := fsmtest.New(1, 1)
	inFrontOfAVoter(t, fed, func(t *testing.T, voter host.Host, dial func(string) host.Host) {
		answered := func(h host.Host, known Known) (count int) {
			for range joinSubnetBurst {
				if _, err := RequestAccess(t.Context(), h, voter.ID(), AccessRequest{Known: known}); err == nil {
					count++
				}
			}
			return count
		}

		if got := answered(dial("container"), KnownFrom(fed.Document, "a")); got != joinSubnetBurst {
			t.Errorf("an introduced stranger got %d responses, want %d", got, joinSubnetBurst)
		}
		if got, want := answered(dial("stranger"), nil), (&joinServer{}).limits().PerPeerBurst; got != want {
			t.Errorf("another stranger got %d responses, want %d", got, want)
		}
	})
}

// The flood holds every connection and two silent streams on each, and has used up the rate of strangers.
func TestAFloodOfStrangersLeavesRoom(t *testing.T) {
	fed := fsmtest.New(1, 1)
	inFrontOfAVoter(t, fed, func(t *testing.T, voter host.Host, dial func(string) host.Host) {
		fetch := func(h host.Host) (voters string, err error) {
			err = FetchVoters(t.Context(), h, voter.ID(), KnownFrom(fed.Document, "a"), 0, &voters)
			return voters, err
		}
		early := dial("early invitee")
		if _, err := fetch(early); err != nil {
			t.Fatal(err)
		}

		refused := 0
		for i := range 2 * unauthorizedConnsMax {
			h := dial(fmt.Sprint("flood-", i))
			for range 4 {
				if _, err := RequestAccess(t.Context(), h, voter.ID(), AccessRequest{}); errors.Is(err, ErrBusy) {
					refused++
				}
			}
			for range joinStreamsPerPeer {
				if s, err := h.NewStream(t.Context(), voter.ID(), ProtocolJoin); err == nil {
					_, _ = s.Write([]byte{0})
				}
			}
		}
		if refused == 0 {
			t.Fatal("the flood has not reached the rate limit")
		}

		invitee, uninvited := dial("invitee"), dial("uninvited")
		<-time.After(2 * unauthorizedSweepDelay)
		if open := len(voter.Network().Conns()); open != unauthorizedConnsMax {
			t.Errorf("%d connections are open, want %d", open, unauthorizedConnsMax)
		}
		for _, h := range []host.Host{early, invitee, uninvited} {
			if !Connected(h, voter.ID()) {
				t.Errorf("%v has lost its connection to the flood", h.ID())
			}
		}

		if voters, err := fetch(invitee); err != nil || voters == "" {
			t.Errorf("an invitee got %q, %v; want the voters", voters, err)
		}
		for range 8 {
			if _, err := RequestAccess(t.Context(), uninvited, voter.ID(), AccessRequest{Uninvited: true}); err != nil {
				t.Errorf("a request to join: %v", err)
			}
		}
	})
}

func TestTheBusiestAddressMakesRoom(t *testing.T) {
	subnet := func(last byte) netip.Prefix { return Site(netip.AddrFrom4([4]byte{10, 0, 0, last})) }
	quiet, busy, spared := unauthorizedConn{subnet: subnet(1)}, unauthorizedConn{subnet: subnet(2)}, unauthorizedConn{isProtected: true}
	crowd := func(count int) []unauthorizedConn {
		conns := []unauthorizedConn{quiet}
		for range count {
			conns = append(conns, busy)
		}
		return conns
	}

	for name, c := range map[string]struct {
		open           []unauthorizedConn
		connsMax, want int
	}{
		"there is room":           {crowd(2), 3, -1},
		"too many":                {crowd(3), 3, 1},
		"an address at its limit": {crowd(unauthorizedPerSubnetMax), unauthorizedConnsMax, -1},
		"an address above it":     {crowd(unauthorizedPerSubnetMax + 1), unauthorizedConnsMax, 1},
		"some are introduced":     {[]unauthorizedConn{spared, spared, quiet}, 2, 2},
		"all are introduced":      {[]unauthorizedConn{spared, spared, spared, spared}, 2, 3},
	} {
		if got := nextToClose(c.open, c.connsMax); got != c.want {
			t.Errorf("%s: connection %d is closed, want %d", name, got, c.want)
		}
	}
}

func TestStrangersHaveRatesByAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var rates joinRateLimiter
		allowed := func(last byte, introduced bool) (count int) {
			for range joinTotalBurst {
				if rates.allow(Site(netip.AddrFrom4([4]byte{10, 0, 0, last})), introduced) {
					count++
				}
			}
			return count
		}

		got := []int{allowed(1, false), allowed(2, false), allowed(3, false), allowed(1, true)}
		<-time.After(time.Second)
		got = append(got, allowed(1, false))

		want := []int{joinSubnetBurst, joinSubnetBurst, 0, joinSubnetBurst, joinSubnetPerSecond}
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("the requests that were allowed are %v, want %v", got, want)
		}
	})
}
