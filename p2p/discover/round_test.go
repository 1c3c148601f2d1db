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
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

const regionName = "/dns4/region.example/tcp/4420"

// claim is a node with the history that it shows.
type claim struct {
	node    *pci.PrivateKey
	logKey  pci.Signer
	changes []change
}

func (s *stage) serveClaim(c claim) peer.ID {
	return s.serve(c.node, func(from int64) ([]byte, error) {
		return answerWith(response{Changes: c.changes}, c.logKey, from)
	})
}

// atName returns the address of a client that knows only the region's DNS name, with the ID of the bootstrap voter.
func atName(f *fsmtest.Federation) []peer.AddrInfo {
	return []peer.AddrInfo{{ID: p2p.PeerID(f.Nodes["a"][0].Public()), Addrs: []ma.Multiaddr{ma.StringCast(regionName)}}}
}

func replacement(operator *fsmtest.Sender, leaves, joins *pci.PrivateKey) change {
	return signedBy(operator, action.RegionVoter, map[string]any{
		"region":   "a",
		"op":       action.VoterReplace,
		"node":     federation.Key(joins.Public()).String(),
		"replaces": federation.Key(leaves.Public()).String(),
	})
}

// adoptedAlone returns a document that the operator of a single region has adopted.
func adoptedAlone(next *fsmtest.Federation, operator *fsmtest.Sender) change {
	c := signedBy(operator, action.FederationAdopt, next.Adopts())
	c.Document = next.Document.Canonical()
	return c
}

// decided returns a document that some regions have voted for.
func decided(was, next *fsmtest.Federation, regions ...string) change {
	vote := federation.Vote{Version: next.Document.Version, Round: 1, Commit: true, Digest: next.Document.Digest()}
	decision := federation.Decision{Version: vote.Version, Round: vote.Round, Digest: vote.Digest}
	for _, name := range regions {
		signature := fsmtest.Sign(was.Cosign[name], was.Document.VoteText(vote))
		decision.Endorsements = append(decision.Endorsements, federation.Endorsement{Region: name, Signature: signature})
	}

	text, _ := p2p.Marshal(decision)
	return change{Document: next.Document.Canonical(), Decision: text}
}

func TestAClientAsksWhoeverHasTheAddress(t *testing.T) {
	alone, federated := fsmtest.New(1, 1), fsmtest.New(2, 1)
	founder, logKey, operator := alone.Nodes["a"][0], alone.LogKeys["a"], alone.Operator("a", hour)
	heir, thief, newKey := fsmtest.Key("heir"), fsmtest.Key("thief"), fsmtest.Key("new log key")

	succession, theft := replacement(operator, founder, heir), replacement(operator, founder, thief)
	history := []change{adoption(alone), succession}
	honest := claim{heir, logKey, history}
	rotated := claim{heir, newKey, append(slices.Clone(history), adoptedAlone(withLogKey(alone, newKey), operator))}

	// The thief has the key of an operator whom the region has removed since.
	forged := claim{thief, thief, []change{adoption(alone), theft, adoptedAlone(withLogKey(alone, thief), operator)}}
	staffed := alone.Next(func(d *federation.Document) {
		d.Regions[0].Operators = []federation.Key{fsmtest.Key("new operator").Public()}
	})
	restaffed := claim{heir, logKey, append(slices.Clone(history), adoptedAlone(staffed, operator))}

	rekeyed := withLogKey(federated, newKey)
	inFederation := func(document change) claim {
		return claim{heir, newKey, []change{adoption(federated), succession, document}}
	}

	for name, c := range map[string]struct {
		trusted *fsmtest.Federation
		atName  []claim
		retired *claim // still answers under the ID that the client knows
		want    *pci.PrivateKey
	}{
		"a successor":                       {alone, []claim{honest}, nil, heir},
		"a stranger with the true history":  {alone, []claim{{thief, logKey, history}}, nil, nil},
		"a stranger beside a successor":     {alone, []claim{{thief, thief, history}, honest}, nil, heir},
		"an operator's key and no log key":  {alone, []claim{{thief, nil, []change{adoption(alone), theft}}}, nil, nil},
		"a retired voter that rolls back":   {alone, []claim{honest}, &claim{founder, logKey, history[:1]}, heir},
		"a new key":                         {alone, []claim{rotated}, nil, heir},
		"a new key that no operator signed": {alone, []claim{{heir, newKey, append(history, adoption(withLogKey(alone, newKey)))}}, nil, nil},
		"a new key beside a retired voter's own": {
			alone, []claim{rotated}, &claim{founder, thief, []change{adoption(alone), adoption(withLogKey(alone, thief))}}, heir,
		},
		"a new operator":                   {alone, []claim{restaffed}, nil, heir},
		"a former operator beside a voter": {alone, []claim{forged, restaffed}, nil, heir},
		"a key that the regions chose":     {federated, []claim{inFederation(decided(federated, rekeyed, "a", "b"))}, nil, heir},
		"a key that one region chose":      {federated, []claim{inFederation(decided(federated, rekeyed, "a"))}, nil, nil},
		"a key that an operator chose":     {federated, []claim{inFederation(adoptedAlone(rekeyed, operator))}, nil, nil},
	} {
		t.Run(name, func(t *testing.T) {
			onStage(t, federated, func(t *testing.T, s *stage) {
				var listeners []peer.ID
				for _, at := range c.atName {
					listeners = append(listeners, s.serveClaim(at))
				}
				s.hosts.Net.Route(regionName, listeners...)
				if c.retired != nil {
					s.serveClaim(*c.retired)
				}

				var want peer.ID
				if c.want != nil {
					want = p2p.PeerID(c.want.Public())
				}

				doc := c.trusted.Document
				for client, finder := range map[string]*Finder{
					"a login":       NewFinder(s.hosts.NewHost(t, fsmtest.Key("login")), doc, "a", atName(alone), nil),
					"an invitation": NewPinnedFinder(s.cfg.Host, Pin{Document: doc.Digest()}, "a", atName(alone)),
				} {
					if got, err := finder.Voter(t.Context()); got != want {
						t.Errorf("%s uses %q (%v), want %q", client, got, err, want)
					}
					if want != "" && !strings.Contains(string(finder.State()), regionName) {
						t.Errorf("%s has not stored the DNS name for its voter: %s", client, finder.State())
					}
				}
			})
		})
	}
}

// The client has stored that the founder was removed, so it no longer dials the ID in its only address.
func TestANameOutlivesSeveralVoters(t *testing.T) {
	f := fsmtest.New(2, 1)
	onStage(t, f, func(t *testing.T, s *stage) {
		var state []byte
		var changes []change
		previous := f.Nodes["a"][0]
		for generation := range 3 {
			voter := fsmtest.Key(fmt.Sprint("voter ", generation))
			changes = append(changes, replacement(f.Operator("a", hour), previous, voter))
			id := s.serveClaim(claim{voter, f.LogKeys["a"], slices.Clone(changes)})
			s.hosts.Net.Route(regionName, id)

			// The previous voter goes on answering with its old history.
			finder := NewFinder(s.cfg.Host, f.Document, "a", atName(f), state)
			if got, err := finder.Voter(t.Context()); got != id {
				t.Fatalf("after replacement %d, the client uses %q (%v), want %v", generation+1, got, err, id)
			}

			state = finder.State()
			previous = voter
		}
	})
}

func TestAStrangerDoesNotHoldUpAClient(t *testing.T) {
	f := fsmtest.New(2, 1)
	heir := fsmtest.Key("heir")
	history := []change{replacement(f.Operator("a", hour), f.Nodes["a"][0], heir)}

	onStage(t, f, func(t *testing.T, s *stage) {
		release := make(chan struct{})
		defer close(release)

		const falseAddress = "/ip4/192.0.2.66/tcp/1"
		public := heir.Public()
		lie := response{Changes: history, Voters: []addressHint{{public[:], []string{falseAddress}}}}
		stalls := s.serve(fsmtest.Key("stalls"), func(from int64) ([]byte, error) {
			if from != headOnly {
				<-release
			}
			return answerWith(lie, f.LogKeys["a"], from)
		})
		misleads := s.serve(fsmtest.Key("misleads"), func(from int64) ([]byte, error) { return answerWith(lie, nil, from) })
		voter := s.serveClaim(claim{heir, f.LogKeys["a"], history})
		s.hosts.Net.Route(regionName, stalls, voter, misleads)

		began := time.Now()
		finder := NewFinder(s.cfg.Host, f.Document, "a", atName(f), nil)
		if got, err := finder.Voter(t.Context()); got != voter || time.Since(began) > unverifiedGrace+time.Second {
			t.Errorf("after %v the client uses %q (%v), want %v after %v", time.Since(began), got, err, voter, unverifiedGrace)
		}
		if strings.Contains(string(finder.State()), falseAddress) {
			t.Error("the client has stored an address from a stranger")
		}
	})
}

// behindFirewall is a host whose packets to all peers but one are dropped.
type behindFirewall struct {
	host.Host
	open peer.ID
}

func (h behindFirewall) Connect(ctx context.Context, to peer.AddrInfo) error {
	if to.ID != h.open {
		<-ctx.Done()
		return ctx.Err()
	}
	return h.Host.Connect(ctx, to)
}

func (behindFirewall) Identify(ctx context.Context, _ ma.Multiaddr, _ func(peer.AddrInfo)) {
	<-ctx.Done()
}

// A tunnel such as `kubectl port-forward` leads to one voter of three.
func TestSilentVotersCostOneTimeout(t *testing.T) {
	f := fsmtest.New(1, 3)
	onStage(t, fsmtest.New(2, 1), func(t *testing.T, s *stage) {
		var known []peer.AddrInfo
		var hints []addressHint
		for i, node := range f.Nodes["a"] {
			public := node.Public()
			old := ma.StringCast(fmt.Sprintf("/ip4/192.0.2.%d/tcp/1", i+1))
			known = append(known, peer.AddrInfo{ID: p2p.PeerID(public), Addrs: []ma.Multiaddr{old}})
			hints = append(hints, addressHint{public[:], []string{fmt.Sprintf("/ip4/198.51.100.%d/tcp/1", i+1)}})
		}
		voter := s.serve(f.Nodes["a"][0], func(from int64) ([]byte, error) {
			return answerWith(response{Voters: hints}, f.LogKeys["a"], from)
		})

		began := time.Now()
		finder := NewFinder(behindFirewall{s.cfg.Host, voter}, f.Document, "a", known, nil)
		if got, err := finder.Voter(t.Context()); got != voter || time.Since(began) > connectTimeout+time.Second {
			t.Errorf("after %v the client uses %q (%v), want %v after %v",
				time.Since(began), got, err, voter, connectTimeout)
		}
	})
}

// slowToFail is a host whose dial to one peer fails only at its timeout, although another node has that peer's address.
type slowToFail struct {
	host.Host
	gone peer.ID
}

func (h slowToFail) Connect(ctx context.Context, to peer.AddrInfo) error {
	if to.ID == h.gone {
		<-ctx.Done()
		return ctx.Err()
	}
	return h.Host.Connect(ctx, to)
}

func (h slowToFail) Identify(ctx context.Context, address ma.Multiaddr, found func(peer.AddrInfo)) {
	if periodic.Sleep(ctx, 100*time.Millisecond) == nil {
		p2p.Identify(ctx, h.Host, []ma.Multiaddr{address}, found)
	}
}

// Somebody runs the disks of two removed voters at their old addresses. A present voter has the third address.
func TestRemovedVotersDoNotOutrunTheirSuccessor(t *testing.T) {
	f := fsmtest.New(1, 3)
	old := f.Nodes["a"]
	heir := fsmtest.Key("heir")
	operator := f.Operator("a", hour)
	history := []change{
		replacement(operator, old[2], heir),
		replacement(operator, old[1], fsmtest.Key("second heir")),
		replacement(operator, old[0], fsmtest.Key("third heir")),
	}

	onStage(t, fsmtest.New(2, 1), func(t *testing.T, s *stage) {
		var known []peer.AddrInfo
		for i, node := range old {
			address := ma.StringCast(fmt.Sprintf("/ip4/192.0.2.%d/tcp/1", i+1))
			known = append(known, peer.AddrInfo{ID: p2p.PeerID(node.Public()), Addrs: []ma.Multiaddr{address}})
		}

		s.serveClaim(claim{old[0], f.LogKeys["a"], nil})
		s.serveClaim(claim{old[1], f.LogKeys["a"], nil})
		voter := s.serveClaim(claim{heir, f.LogKeys["a"], history})
		s.hosts.Net.Route(known[2].Addrs[0].String(), voter)

		finder := NewFinder(slowToFail{s.cfg.Host, known[2].ID}, f.Document, "a", known, nil)
		if got, err := finder.Voter(t.Context()); got != voter {
			t.Errorf("the client uses %q (%v), want %v", got, err, voter)
		}
	})
}

func TestStrangersShareTheLimitOfOneHistory(t *testing.T) {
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

	onStage(t, f, func(t *testing.T, s *stage) {
		var ids []peer.ID
		for i := range strangers {
			ids = append(ids, s.serve(fsmtest.Key(fmt.Sprint("stranger ", i)), func(from int64) ([]byte, error) {
				if from == headOnly {
					return first, nil
				}
				<-time.After(time.Second) // so that all send at the same time
				return page, nil
			}))
		}
		s.hosts.Net.Route(regionName, ids...)

		stopped := 0
		finder := NewFinder(s.cfg.Host, f.Document, "a", nil, nil)
		for _, c := range finder.queryAll(t.Context(), atName(f), dialGrace, true) {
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
func TestARecoveredNodeCountsOnlyIfTheUserNamesIt(t *testing.T) {
	f := fsmtest.New(2, 1)
	survivor := fsmtest.Key("survivor")
	history := []change{adoption(f), replacement(f.Operator("a", hour), f.Nodes["a"][0], survivor)}

	onStage(t, f, func(t *testing.T, s *stage) {
		id := s.serveClaim(claim{survivor, nil, history})
		s.hosts.Net.Route(regionName, id)

		finder := NewFinder(s.cfg.Host, f.Document, "a", atName(f), nil)
		if got, err := finder.Voter(t.Context()); !errors.Is(err, ErrNotVoter) {
			t.Errorf("by its address alone, the client uses %q (%v), want %v", got, err, ErrNotVoter)
		}

		stranger := s.serveClaim(claim{fsmtest.Key("stranger"), nil, history})
		if err := finder.Meet(t.Context(), peer.AddrInfo{ID: stranger}); !errors.Is(err, ErrNotVoter) {
			t.Errorf("a named node that no operator has chosen gives %v, want %v", err, ErrNotVoter)
		}

		check.NoError(t, finder.Meet(t.Context(), peer.AddrInfo{ID: id, Addrs: atName(f)[0].Addrs}))
		if got, err := NewFinder(s.cfg.Host, f.Document, "a", nil, finder.State()).Voter(t.Context()); got != id {
			t.Errorf("the next command uses %q (%v), want %v", got, err, id)
		}

		invited := NewPinnedFinder(s.cfg.Host, Pin{Document: f.Document.Digest()}, "a", []peer.AddrInfo{{ID: id}})
		if got, err := invited.Voter(t.Context()); got != id {
			t.Errorf("an invitation that names it leads to %q (%v), want %v", got, err, id)
		}
	})
}
