package discover

import (
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/test/kit/testhosts"
)

// TestFinder_RejectsByzantineNodes has a read replica that claims to vote, and a removed voter that hides its removal.
func TestFinder_RejectsByzantineNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := testhosts.InMemory(t, 3, 1)
		removed := r.Nodes[0]
		honest := r.Nodes[1]
		replica := r.Nodes[3]
		operator, thief := r.Fed.Operator("a", hour), r.Fed.Agent("thief", hour)
		removal := voterChange(operator, action.VoterRemove, removed.Key.Public())
		refused := voterChange(operator, action.VoterRemove, honest.Key.Public()) // the ledger has refused proofs too
		serve := func(n *testhosts.Node, res response, voters ...*testhosts.Node) {
			for _, v := range voters {
				key := v.Key.Public()
				res.Voters = append(res.Voters, addressHint{key[:], p2p.OwnAddresses(v.Host)})
			}

			m, err := p2p.NewPeerManager(n.Host, n.Access, p2p.PeerManagerConfig{
				Logger: slog.New(slog.DiscardHandler),
				Voters: func(from int64, _ func(peer.ID) []string) ([]byte, error) {
					return encodeResponse(res, r.Fed.LogKeys["a"], from)
				},
			})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = m.Close() })
		}
		serve(removed, response{}, removed)
		serve(honest, response{Changes: []change{removal}}, honest)
		serve(replica, response{Changes: []change{voterChange(thief, action.VoterAdd, replica.Key.Public()), refused}}, replica, removed, honest)
		addrInfo := func(n *testhosts.Node) peer.AddrInfo { return peer.AddrInfo{ID: n.ID(), Addrs: n.Host.Addrs()} }

		f := NewFinder(r.NewHost(t, fsmtest.Key("workstation")), r.Fed.Document, "a", []peer.AddrInfo{addrInfo(replica), addrInfo(r.Nodes[2])}, nil)
		for range len(r.Nodes) {
			if id, err := f.Voter(t.Context()); id != honest.ID() {
				t.Fatalf("the finder uses %v (%v), want the honest voter %v", id, err, honest.ID())
			}
			f.Failed(honest.ID())
		}
		if err := honest.Host.Close(); err != nil {
			t.Fatal(err)
		}
		for i, liar := range []*testhosts.Node{removed, replica} {
			again := NewFinder(r.NewHost(t, fsmtest.Key(fmt.Sprint("restarted-", i))), r.Fed.Document, "a", nil, f.State())
			if err := again.Meet(t.Context(), addrInfo(liar)); !errors.Is(err, ErrNotVoter) {
				t.Errorf("after a restart, and without the honest voter, liar %d gives %v, want %v",
					i, err, ErrNotVoter)
			}
		}
	})
}

func TestPinnedFinder_RequiresPinnedRemovals(t *testing.T) {
	f := fsmtest.New(2, 3)
	removed, honest, logKey := f.Nodes["a"][0], f.Nodes["a"][1], f.LogKeys["a"]
	removal := voterChange(f.Operator("a", hour), action.VoterRemove, removed.Public())
	later := voterChange(f.Operator("a", hour), action.VoterRemove, f.Nodes["a"][2].Public())
	pin := Pin{f.Document.Digest(), newHistory(f.Document, "a").withChanges([]change{removal}).removalsDigest}

	runWithTracker(t, f, func(t *testing.T, s *trackerFixture) {
		finder := NewPinnedFinder(s.cfg.Host, pin, "a", nil)
		liar := s.presentHistory(removed, logKey, adoption(f), later)
		if err := finder.Meet(t.Context(), peer.AddrInfo{ID: liar}); !errors.Is(err, ErrNotVoter) {
			t.Errorf("a voter that hides its removal gives %v, want %v", err, ErrNotVoter)
		}

		voter := s.presentHistory(honest, logKey, adoption(f), removal, later, adoption(f.Next(fsmtest.Stricter)))
		if err := finder.Meet(t.Context(), peer.AddrInfo{ID: voter}); err != nil {
			t.Fatalf("a longer history is refused: %v", err)
		}
		if shown, approved := finder.Document().Version, finder.SignedDocument().Version; shown != 2 || approved != 1 {
			t.Errorf("version %d is shown and version %d approved, want 2 and 1", shown, approved)
		}
		if got := finder.PinnedDocument(); got.Digest() != pin.Document {
			t.Errorf("the pinned document has version %d, want the invitation's", got.Version)
		}
	})
}

// An invitation code can be valid for a year, and lists the voters of its first day.
func TestPinnedFinder_IgnoresDocumentFromRemovedVoter(t *testing.T) {
	f := fsmtest.New(2, 3)
	removed, honest, logKey := f.Nodes["a"][0], f.Nodes["a"][1], f.LogKeys["a"]
	removal := voterChange(f.Operator("a", hour), action.VoterRemove, removed.Public())

	runWithTracker(t, f, func(t *testing.T, s *trackerFixture) {
		liar := s.presentHistory(removed, logKey, adoption(f), adoption(withLogKey(f, fsmtest.Key("forged"))))
		voter := s.presentHistory(honest, logKey, adoption(f), removal)
		named := []peer.AddrInfo{{ID: liar}, {ID: voter}}

		finder := NewPinnedFinder(s.cfg.Host, Pin{Document: f.Document.Digest()}, "a", named)
		if got, err := finder.Voter(t.Context()); err != nil || got != voter {
			t.Fatalf("the finder chose %v, %v; want %v", got, err, voter)
		}
		if got := finder.Document().Version; got != 1 {
			t.Errorf("the newcomer got the removed voter's version %d of the document, want version 1", got)
		}
	})
}
