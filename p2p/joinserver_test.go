package p2p

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

// runWithVoter runs a test in virtual time with a voter of region a, whose ledger contains an earlier document. The
// test also gets a function that connects a new peer to that voter.
func runWithVoter(t *testing.T, fed *fsmtest.Federation, run func(*testing.T, host.Host, func(string) host.Host)) {
	synctest.Test(t, func(t *testing.T) {
		newHost := hostsInMemory(t)
		voter := newHost(fed.Nodes["a"][0])
		access := newAccess(t, "a", fed.Document)
		closeOnCleanup(t, NewUnauthorizedLimiter(voter, access))
		startPeerManager(t, voter, access, PeerManagerConfig{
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

func TestJoinServer_RequiresIntroduction(t *testing.T) {
	fed := fsmtest.New(2, 1)
	digest := fed.Document.Digest()
	tagsFor := func(known ...[32]byte) func(peer.ID) []Tag {
		return func(id peer.ID) (tags []Tag) {
			for _, value := range known {
				tags = append(tags, TagOf(id, value))
			}
			return tags
		}
	}

	runWithVoter(t, fed, func(t *testing.T, voter host.Host, dial func(string) host.Host) {
		for name, c := range map[string]struct {
			tags  func(peer.ID) []Tag
			reads bool
		}{
			"nothing":                  {tagsFor(), false},
			"a zero digest":            {tagsFor([32]byte{}), false},
			"another peer's tag":       {func(peer.ID) []Tag { return tagsFor(digest)(voter.ID()) }, false},
			"too many guesses":         {tagsFor(append(make([][32]byte, knownMax), digest)...), false},
			"as many as it may":        {tagsFor(append(make([][32]byte, knownMax-1), digest)...), true},
			"an earlier document":      {tagsFor(earlierDigest()), true},
			"another region's log key": {tagsFor(fed.LogKeys["b"].Public()), true},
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
func TestJoinServer_IntroducedPeerHasClientRate(t *testing.T) {
	fed := fsmtest.New(1, 1)
	runWithVoter(t, fed, func(t *testing.T, voter host.Host, dial func(string) host.Host) {
		const requests = 64
		countResponses := func(h host.Host, known Known) (count int) {
			for range requests {
				if _, err := RequestAccess(t.Context(), h, voter.ID(), AccessRequest{Known: known}); err == nil {
					count++
				}
			}
			return count
		}

		if got := countResponses(dial("container"), KnownFrom(fed.Document, "a")); got != requests {
			t.Errorf("an introduced stranger got %d responses, want %d", got, requests)
		}
		if got, want := countResponses(dial("stranger"), nil), (&joinServer{}).limits().PerPeerBurst; got != want {
			t.Errorf("another stranger got %d responses, want %d", got, want)
		}
	})
}

// The flood holds every connection and two silent streams on each, and has used up the rate of strangers.
func TestJoinServer_ServesInviteesDuringFlood(t *testing.T) {
	fed := fsmtest.New(1, 1)
	runWithVoter(t, fed, func(t *testing.T, voter host.Host, dial func(string) host.Host) {
		fetch := func(h host.Host) (voters string, err error) {
			err = FetchVoters(t.Context(), h, voter.ID(), KnownFrom(fed.Document, "a"), 0, &voters)
			return voters, err
		}
		early := dial("early invitee")
		if _, err := fetch(early); err != nil {
			t.Fatal(err)
		}

		refused := 0
		for i := range joinTotalBurst / 4 {
			h := dial(fmt.Sprint("flood-", i))
			for range 8 {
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

func TestJoinServer_BoundsResponse(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 3)
	h := newHost(t, fed.Nodes["a"][0])
	access := newAccess(t, "a", fed.Document)
	book := OpenAddressBook("", discardLogger())
	j := &joinServer{host: h, access: access, book: book, onNewAddress: func(peer.ID) {}, histories: noHistories{}}
	for i := range 2 * JoinPeersMax {
		key := fsmtest.Key(fmt.Sprint("replica-", i))
		id := idOf(t, key)
		addCachedReplica(access, id, time.Hour)
		var addrs []ma.Multiaddr
		for n := range AddressesMax {
			addrs = append(addrs, ma.StringCast(fmt.Sprintf("/dns4/n%d.%s/tcp/%d", i, strings.Repeat("x", 200), n+1)))
		}
		book.Confirm(id, addrStrings(addrs))
	}

	caller, replica := idOf(t, fed.Nodes["a"][1]), idOf(t, fsmtest.Key("replica-0"))
	response, err := j.handle(t.Context(), caller, &joinRequest{Region: "a"})
	if err != nil {
		t.Fatal(err)
	}

	b, err := Marshal(response)
	if err != nil {
		t.Fatal(err)
	}
	if n := len(response.Peers); n > JoinPeersMax || n < 100 {
		t.Errorf("%d peers told", n)
	}
	if len(b) > JoinPeersBytesMax+len(response.Document)+1024 || len(b) > JoinResponseBytesMax {
		t.Errorf("answer of %d bytes, document of %d", len(b), len(response.Document))
	}
	if peer.ID(response.Peers[0].ID) != h.ID() || slices.ContainsFunc(response.Peers, func(r PeerRecord) bool { return peer.ID(r.ID) == caller }) {
		t.Error("the answerer must come first, the caller not at all")
	}

	response, err = j.handle(t.Context(), replica, &joinRequest{Region: "a"})
	if err != nil || len(response.Peers) > 3+replicaSampleSize || len(response.Peers) < replicaSampleSize {
		t.Errorf("a read replica was told of %d peers (%v), want its region's voters and %d others",
			len(response.Peers), err, replicaSampleSize)
	}
	if _, err := (&joinServer{host: h, access: newAccess(t, "a", nil), book: book}).handle(t.Context(), caller, &joinRequest{Region: "a"}); err == nil {
		t.Error("answered without a document")
	}
}

func TestJoinServer_ExemptsReplicasFromSharedRate(t *testing.T) {
	const callers, calls = joinTotalBurst / 4, 8
	for _, inLedger := range []error{nil, ErrUnauthorized} {
		synctest.Test(t, func(t *testing.T) {
			fed, addHost := fsmtest.New(1, 1), hostsInMemory(t)
			voter := addHost(fed.Nodes["a"][0])
			cfg := AccessConfig{Region: "a", ReadReplica: func(peer.ID) (time.Time, error) { return time.Time{}, inLedger }}
			startPeerManager(t, voter, newAccessWith(t, cfg, fed.Document), PeerManagerConfig{})

			busy := 0
			for i := range callers {
				caller := addHost(fsmtest.Key(fmt.Sprint("replica-", i)))
				connect(t, caller, voter)
				for range calls {
					err := Call(t.Context(), caller, voter.ID(), ProtocolJoin, &joinRequest{NoDocument: true}, &joinResponse{})
					if errors.Is(err, ErrBusy) {
						busy++
					}
				}
			}

			if (busy > 0) != (inLedger != nil) {
				t.Errorf("the ledger says %v, and %d of %d requests were turned away", inLedger, busy, callers*calls)
			}
		})
	}
}

func TestPeerRecord_PrefersDocumentToHints(t *testing.T) {
	fed := fsmtest.New(1, 3)
	voter := &fed.Document.Regions[0].Voters[0]
	voter.Addresses = []string{"/dns4/voter.example/tcp/4420"}
	server := &joinServer{access: newAccess(t, "a", fed.Document), book: OpenAddressBook("", nil)}

	id := PeerID(voter.NodeKey)
	server.book.Learn(id, []string{"/dns4/attacker.example/tcp/1"})
	check.Equal(t, server.peerRecord(id).Addresses, voter.Addresses)
}
