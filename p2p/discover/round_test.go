package discover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

const regionDNSAddress = "/dns4/region.example/tcp/4420"

// seedsAtDNSName returns the address of a client that knows only the region's DNS name, with the ID of the bootstrap voter.
func seedsAtDNSName(f *fsmtest.Federation) []peer.AddrInfo {
	return []peer.AddrInfo{{ID: p2p.PeerID(f.Nodes["a"][0].Public()), Addrs: []ma.Multiaddr{ma.StringCast(regionDNSAddress)}}}
}

func TestFinder_VerifiesNodeAtKnownAddress(t *testing.T) {
	alone, federated := fsmtest.New(1, 1), fsmtest.New(2, 1)
	bootstrapVoter, logKey, operator := alone.Nodes["a"][0], alone.LogKeys["a"], alone.Operator("a", hour)
	successor, thief, newKey := fsmtest.Key("heir"), fsmtest.Key("thief"), fsmtest.Key("new log key")

	succession, theft := replacement(operator, bootstrapVoter, successor), replacement(operator, bootstrapVoter, thief)
	history := []change{adoption(alone), succession}
	honest := servedHistory{successor, logKey, history}
	rotated := servedHistory{successor, newKey, append(slices.Clone(history), operatorAdoption(withLogKey(alone, newKey), operator))}

	// The thief has the key of an operator whom the region has removed since.
	forged := servedHistory{thief, thief, []change{adoption(alone), theft, operatorAdoption(withLogKey(alone, thief), operator)}}
	staffed := alone.Next(func(d *federation.Document) {
		d.Regions[0].Operators = []federation.Key{fsmtest.Key("new operator").Public()}
	})
	restaffed := servedHistory{successor, logKey, append(slices.Clone(history), operatorAdoption(staffed, operator))}

	rekeyed := withLogKey(federated, newKey)
	inFederation := func(document change) servedHistory {
		return servedHistory{successor, newKey, []change{adoption(federated), succession, document}}
	}

	for name, c := range map[string]struct {
		trusted *fsmtest.Federation
		atName  []servedHistory
		retired *servedHistory // still answers under the ID that the client knows
		want    *pci.PrivateKey
	}{
		"a successor":                       {alone, []servedHistory{honest}, nil, successor},
		"a stranger with the true history":  {alone, []servedHistory{{thief, logKey, history}}, nil, nil},
		"a stranger beside a successor":     {alone, []servedHistory{{thief, thief, history}, honest}, nil, successor},
		"an operator's key and no log key":  {alone, []servedHistory{{thief, nil, []change{adoption(alone), theft}}}, nil, nil},
		"a retired voter that rolls back":   {alone, []servedHistory{honest}, &servedHistory{bootstrapVoter, logKey, history[:1]}, successor},
		"a new key":                         {alone, []servedHistory{rotated}, nil, successor},
		"a new key that no operator signed": {alone, []servedHistory{{successor, newKey, append(history, adoption(withLogKey(alone, newKey)))}}, nil, nil},
		"a new key beside a retired voter's own": {
			alone, []servedHistory{rotated}, &servedHistory{bootstrapVoter, thief, []change{adoption(alone), adoption(withLogKey(alone, thief))}}, successor,
		},
		"a new operator":                   {alone, []servedHistory{restaffed}, nil, successor},
		"a former operator beside a voter": {alone, []servedHistory{forged, restaffed}, nil, successor},
		"a key that the regions chose":     {federated, []servedHistory{inFederation(federationAdoption(federated, rekeyed, "a", "b"))}, nil, successor},
		"a key with forged votes":          {federated, []servedHistory{inFederation(forgedAdoption(federated, rekeyed, "a", "b"))}, nil, nil},
		"a key that one region chose":      {federated, []servedHistory{inFederation(federationAdoption(federated, rekeyed, "a"))}, nil, nil},
		"a key that an operator chose":     {federated, []servedHistory{inFederation(operatorAdoption(rekeyed, operator))}, nil, nil},
	} {
		t.Run(name, func(t *testing.T) {
			runWithTracker(t, federated, func(t *testing.T, s *trackerFixture) {
				var listeners []peer.ID
				for _, at := range c.atName {
					listeners = append(listeners, s.startNode(at))
				}
				s.hosts.Net.Route(regionDNSAddress, listeners...)
				if c.retired != nil {
					s.startNode(*c.retired)
				}

				var want peer.ID
				if c.want != nil {
					want = p2p.PeerID(c.want.Public())
				}

				doc := c.trusted.Document
				for client, finder := range map[string]*Finder{
					"a login":       NewFinder(s.hosts.NewHost(t, fsmtest.Key("login")), doc, "a", seedsAtDNSName(alone), nil),
					"an invitation": NewPinnedFinder(s.cfg.Host, Pin{Document: doc.Digest()}, "a", seedsAtDNSName(alone)),
				} {
					if got, err := finder.Voter(t.Context()); got != want {
						t.Errorf("%s uses %q (%v), want %q", client, got, err, want)
					}
					if want != "" && !strings.Contains(string(finder.State()), regionDNSAddress) {
						t.Errorf("%s has not stored the DNS name for its voter: %s", client, finder.State())
					}
				}
			})
		})
	}
}

// The client has stored that the bootstrap voter was removed, so it no longer dials the ID in its only address.
func TestFinder_FollowsDNSNameAcrossReplacements(t *testing.T) {
	f := fsmtest.New(2, 1)
	runWithTracker(t, f, func(t *testing.T, s *trackerFixture) {
		var state []byte
		var changes []change
		previous := f.Nodes["a"][0]
		for generation := range 3 {
			voter := fsmtest.Key(fmt.Sprint("voter ", generation))
			changes = append(changes, replacement(f.Operator("a", hour), previous, voter))
			id := s.startNode(servedHistory{voter, f.LogKeys["a"], slices.Clone(changes)})
			s.hosts.Net.Route(regionDNSAddress, id)

			// The previous voter goes on answering with its old history.
			finder := NewFinder(s.cfg.Host, f.Document, "a", seedsAtDNSName(f), state)
			if got, err := finder.Voter(t.Context()); got != id {
				t.Fatalf("after replacement %d, the client uses %q (%v), want %v", generation+1, got, err, id)
			}

			state = finder.State()
			previous = voter
		}
	})
}

func TestFinder_LimitsWaitForUnverifiedNodes(t *testing.T) {
	f := fsmtest.New(2, 1)
	successor := fsmtest.Key("heir")
	history := []change{replacement(f.Operator("a", hour), f.Nodes["a"][0], successor)}

	runWithTracker(t, f, func(t *testing.T, s *trackerFixture) {
		release := make(chan struct{})
		defer close(release)

		const falseAddress = "/ip4/192.0.2.66/tcp/1"
		public := successor.Public()
		lie := response{Changes: history, Voters: []addressHint{{public[:], []string{falseAddress}}}}
		stalls := s.serveHistory(fsmtest.Key("stalls"), func(from int64) ([]byte, error) {
			if from != headOnly {
				<-release
			}
			return encodeResponse(lie, f.LogKeys["a"], from)
		})
		misleads := s.serveHistory(fsmtest.Key("misleads"), func(from int64) ([]byte, error) { return encodeResponse(lie, nil, from) })
		voter := s.startNode(servedHistory{successor, f.LogKeys["a"], history})
		s.hosts.Net.Route(regionDNSAddress, stalls, voter, misleads)

		start := time.Now()
		finder := NewFinder(s.cfg.Host, f.Document, "a", seedsAtDNSName(f), nil)
		if got, err := finder.Voter(t.Context()); got != voter || time.Since(start) > unverifiedGrace+time.Second {
			t.Errorf("after %v the client uses %q (%v), want %v after %v", time.Since(start), got, err, voter, unverifiedGrace)
		}
		if strings.Contains(string(finder.State()), falseAddress) {
			t.Error("the client has stored an address from a stranger")
		}
	})
}

// firewalledHost is a host whose packets to all peers but one are dropped.
type firewalledHost struct {
	host.Host
	open peer.ID
}

func (h firewalledHost) Connect(ctx context.Context, to peer.AddrInfo) error {
	if to.ID != h.open {
		<-ctx.Done()
		return ctx.Err()
	}
	return h.Host.Connect(ctx, to)
}

func (firewalledHost) Identify(ctx context.Context, _ ma.Multiaddr, _ func(peer.AddrInfo)) {
	<-ctx.Done()
}

// A tunnel such as `kubectl port-forward` leads to one voter of three.
func TestFinder_UnreachableVotersCostOneTimeout(t *testing.T) {
	f := fsmtest.New(1, 3)
	runWithTracker(t, fsmtest.New(2, 1), func(t *testing.T, s *trackerFixture) {
		var known []peer.AddrInfo
		var hints []addressHint
		for i, node := range f.Nodes["a"] {
			public := node.Public()
			old := ma.StringCast(fmt.Sprintf("/ip4/192.0.2.%d/tcp/1", i+1))
			known = append(known, peer.AddrInfo{ID: p2p.PeerID(public), Addrs: []ma.Multiaddr{old}})
			hints = append(hints, addressHint{public[:], []string{fmt.Sprintf("/ip4/198.51.100.%d/tcp/1", i+1)}})
		}
		voter := s.serveHistory(f.Nodes["a"][0], func(from int64) ([]byte, error) {
			return encodeResponse(response{Voters: hints}, f.LogKeys["a"], from)
		})

		start := time.Now()
		finder := NewFinder(firewalledHost{s.cfg.Host, voter}, f.Document, "a", known, nil)
		if got, err := finder.Voter(t.Context()); got != voter || time.Since(start) > connectTimeout+time.Second {
			t.Errorf("after %v the client uses %q (%v), want %v after %v",
				time.Since(start), got, err, voter, connectTimeout)
		}
	})
}

// slowFailingHost is a host whose dial to one peer fails only at its timeout, although another node has that peer's address.
type slowFailingHost struct {
	host.Host
	gone peer.ID
}

func (h slowFailingHost) Connect(ctx context.Context, to peer.AddrInfo) error {
	if to.ID == h.gone {
		<-ctx.Done()
		return ctx.Err()
	}
	return h.Host.Connect(ctx, to)
}

func (h slowFailingHost) Identify(ctx context.Context, address ma.Multiaddr, found func(peer.AddrInfo)) {
	if periodic.Sleep(ctx, 100*time.Millisecond) == nil {
		p2p.Identify(ctx, h.Host, []ma.Multiaddr{address}, found)
	}
}

// Somebody runs the disks of two removed voters at their old addresses. A present voter has the third address.
func TestFinder_FindsSuccessorDespiteRemovedMajority(t *testing.T) {
	f := fsmtest.New(1, 3)
	old := f.Nodes["a"]
	successor := fsmtest.Key("heir")
	operator := f.Operator("a", hour)
	history := []change{
		replacement(operator, old[2], successor),
		replacement(operator, old[1], fsmtest.Key("second heir")),
		replacement(operator, old[0], fsmtest.Key("third heir")),
	}

	runWithTracker(t, fsmtest.New(2, 1), func(t *testing.T, s *trackerFixture) {
		var known []peer.AddrInfo
		for i, node := range old {
			address := ma.StringCast(fmt.Sprintf("/ip4/192.0.2.%d/tcp/1", i+1))
			known = append(known, peer.AddrInfo{ID: p2p.PeerID(node.Public()), Addrs: []ma.Multiaddr{address}})
		}

		s.startNode(servedHistory{old[0], f.LogKeys["a"], nil})
		s.startNode(servedHistory{old[1], f.LogKeys["a"], nil})
		voter := s.startNode(servedHistory{successor, f.LogKeys["a"], history})
		s.hosts.Net.Route(known[2].Addrs[0].String(), voter)

		finder := NewFinder(slowFailingHost{s.cfg.Host, known[2].ID}, f.Document, "a", known, nil)
		if got, err := finder.Voter(t.Context()); got != voter {
			t.Errorf("the client uses %q (%v), want %v", got, err, voter)
		}
	})
}

func TestFinder_UnverifiedNodesShareDownloadLimit(t *testing.T) {
	check.E2E(t) // it moves over 100 MiB
	const strangers = 4

	f := fsmtest.New(2, 1)
	large := change{Document: make([]byte, federation.DocumentBytesMax)}
	digest := large.digest()
	named := head{Digests: slices.Repeat(digest[:], historyBytesMax/large.size())}
	check.NoError(t, named.sign("a", fsmtest.Key("any key")))
	first, err1 := cbor.Marshal(response{Head: named})
	page, err2 := cbor.Marshal(response{Changes: []change{large}})
	check.NoError(t, errors.Join(err1, err2))

	runWithTracker(t, f, func(t *testing.T, s *trackerFixture) {
		var ids []peer.ID
		for i := range strangers {
			ids = append(ids, s.serveHistory(fsmtest.Key(fmt.Sprint("stranger ", i)), func(from int64) ([]byte, error) {
				if from == headOnly {
					return first, nil
				}
				<-time.After(time.Second) // so that all send at the same time
				return page, nil
			}))
		}
		s.hosts.Net.Route(regionDNSAddress, ids...)

		stopped := 0
		finder := NewFinder(s.cfg.Host, f.Document, "a", nil, nil)
		for _, c := range finder.queryAll(t.Context(), seedsAtDNSName(f), dialGrace, true) {
			if strings.Contains(fmt.Sprint(c.err), "exceeded its share") {
				stopped++
			}
		}
		if stopped != strangers-1 {
			t.Errorf("%d of %d strangers were stopped, want all but the last", stopped, strangers)
		}
	})
}

// A region of a federation has no log key between its recovery and its readmission.
func TestFinder_AcceptsUnsignedHeadOnlyFromVouchedNode(t *testing.T) {
	f := fsmtest.New(2, 1)
	survivor := fsmtest.Key("survivor")
	history := []change{adoption(f), replacement(f.Operator("a", hour), f.Nodes["a"][0], survivor)}

	runWithTracker(t, f, func(t *testing.T, s *trackerFixture) {
		id := s.startNode(servedHistory{survivor, nil, history})
		s.hosts.Net.Route(regionDNSAddress, id)

		finder := NewFinder(s.cfg.Host, f.Document, "a", seedsAtDNSName(f), nil)
		if got, err := finder.Voter(t.Context()); !errors.Is(err, ErrNotVoter) {
			t.Errorf("by its address alone, the client uses %q (%v), want %v", got, err, ErrNotVoter)
		}

		stranger := s.startNode(servedHistory{fsmtest.Key("stranger"), nil, history})
		if err := finder.Meet(t.Context(), peer.AddrInfo{ID: stranger}); !errors.Is(err, ErrNotVoter) {
			t.Errorf("a named node that no operator has chosen gives %v, want %v", err, ErrNotVoter)
		}

		check.NoError(t, finder.Meet(t.Context(), peer.AddrInfo{ID: id, Addrs: seedsAtDNSName(f)[0].Addrs}))
		if got, err := NewFinder(s.cfg.Host, f.Document, "a", nil, finder.State()).Voter(t.Context()); got != id {
			t.Errorf("the next command uses %q (%v), want %v", got, err, id)
		}

		invited := NewPinnedFinder(s.cfg.Host, Pin{Document: f.Document.Digest()}, "a", []peer.AddrInfo{{ID: id}})
		if got, err := invited.Voter(t.Context()); got != id {
			t.Errorf("an invitation that names it leads to %q (%v), want %v", got, err, id)
		}
	})
}
