package discover

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/fxamacker/cbor/v2"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testhosts"
)

const hour = 3_600_000

func signedBy(s *fsmtest.Sender, action string, data map[string]any) change {
	return change{Proofs: [][]byte{s.Sign(action, data, "").Canonical()}}
}

func voterChange(s *fsmtest.Sender, op string, node federation.Key) change {
	return signedBy(s, action.RegionVoter, map[string]any{"region": "a", "op": op, "node": node.String()})
}

func adoption(f *fsmtest.Federation, by ...*fsmtest.Sender) change {
	c := change{Document: f.Document.Canonical()}
	for _, s := range by {
		c.Proofs = append(c.Proofs, s.Sign(action.FederationApprove, f.Adopts(), "").Canonical())
	}
	return c
}

// answerWith returns a node's answer about a history. Without a log key, the head is unsigned.
func answerWith(res response, logKey pci.Signer, from int64) ([]byte, error) {
	if from != headOnly {
		return cbor.Marshal(response{Changes: pageOf(res.Changes, from)})
	}

	res.Head = headOf(res.Changes) // the changes stay in the answer, where the receiver must ignore them
	if logKey != nil {
		if err := res.Head.sign("a", logKey); err != nil {
			return nil, err
		}
	}
	return cbor.Marshal(res)
}

func TestOnlyOperatorsChooseVoters(t *testing.T) {
	f := fsmtest.New(1, 3)
	founder, node := federation.Key(f.Nodes["a"][0].Public()), federation.Key(fsmtest.Key("node").Public())
	operator := f.Operator("a", hour)
	later := f.Operator("a", 2*hour)
	other := f.Agent("other", hour)
	third := f.Agent("third", hour)
	withOperators := func(f *fsmtest.Federation, needed int64, operators ...*fsmtest.Sender) *fsmtest.Federation {
		return f.Next(func(d *federation.Document) {
			r := &d.Regions[0]
			r.Operators, r.OperatorsNeeded = nil, needed
			for _, s := range operators {
				r.Operators = append(r.Operators, s.Key.Public())
			}
			slices.SortFunc(r.Operators, federation.Key.Compare)
		})
	}

	rotated, two := withOperators(f, 0, other), withOperators(f, 2, operator, other)
	add, forged := voterChange(operator, action.VoterAdd, node), voterChange(operator, action.VoterAdd, founder)
	forged.Proofs[0] = []byte(strings.Replace(string(forged.Proofs[0]), founder.String(), node.String(), 1))
	recovery := func(survivor federation.Key) change {
		return signedBy(later, action.RegionRecover, map[string]any{"region": "a", "survivor": survivor.String()})
	}
	for name, c := range map[string]struct {
		trusted       *fsmtest.Federation
		changes       []change
		founder, node bool
	}{
		"no change":         {f, nil, true, false},
		"added":             {f, []change{add}, true, true},
		"added by an agent": {f, []change{voterChange(other, action.VoterAdd, node)}, true, false},
		"a changed proof":   {f, []change{forged}, true, false},
		"added to another region": {
			f,
			[]change{
				signedBy(operator, action.RegionVoter, map[string]any{
					"region": "b",
					"op":     action.VoterAdd,
					"node":   node.String(),
				}),
			},
			true, false,
		},
		"replaced": {
			f,
			[]change{
				signedBy(operator, action.RegionVoter, map[string]any{
					"region":   "a",
					"op":       action.VoterReplace,
					"node":     node.String(),
					"replaces": founder.String(),
				}),
			},
			false, true,
		},
		"an old proof of a removed": {f, []change{voterChange(operator, action.VoterRemove, node), add}, true, false},
		"recovered":                 {f, []change{add, recovery(node)}, false, true},
		"lost in a recovery":        {f, []change{recovery(founder), add}, true, false},
		"a new operator": {
			f, []change{adoption(rotated, operator), voterChange(other, action.VoterAdd, node)}, true, true,
		},
		"a former operator": {f, []change{adoption(rotated, operator), adoption(f), add}, true, false},
		"a self-made operator": {
			f, []change{adoption(rotated, other), voterChange(other, action.VoterAdd, node)}, true, false,
		},
		"approval of another one": {
			f,
			[]change{
				{Proofs: adoption(two, operator).Proofs, Document: rotated.Document.Canonical()},
				voterChange(other, action.VoterAdd, node),
			},
			true, false,
		},
		"one of two operators": {two, []change{adoption(f), adoption(two), add}, true, false},
		"two separate approvals": {
			two,
			[]change{
				adoption(f), adoption(two), adoption(withOperators(two, 0, third), operator, other),
				voterChange(third, action.VoterAdd, node),
			},
			true, true,
		},
		"added before joining": {rotated, []change{adoption(f), add, adoption(rotated)}, true, true},
		"a made-up past": {
			rotated,
			[]change{adoption(withOperators(f, 0, third)), voterChange(third, action.VoterAdd, node), adoption(rotated)},
			false, false,
		},
	} {
		h := newHistory(c.trusted.Document, "a").withChanges(c.changes)
		if h.isVoter(founder) != c.founder || h.isVoter(node) != c.node {
			t.Errorf("%s: the bootstrap voter votes: %v, the node votes: %v; want %v and %v",
				name, h.isVoter(founder), h.isVoter(node), c.founder, c.node)
		}
	}
}

// TestByzantineNodesAreNotUsed has a member that claims to vote, and a removed voter that hides its removal.
func TestByzantineNodesAreNotUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := testhosts.InMemory(t, 3, 1)
		removed := r.Nodes[0]
		honest := r.Nodes[1]
		member := r.Nodes[3]
		operator, thief := r.Fed.Operator("a", hour), r.Fed.Agent("thief", hour)
		removal := voterChange(operator, action.VoterRemove, removed.Key.Public())
		refused := voterChange(operator, action.VoterRemove, honest.Key.Public()) // the ledger has refused proofs too
		answer := func(n *testhosts.Node, res response, voters ...*testhosts.Node) {
			for _, v := range voters {
				key := v.Key.Public()
				res.Voters = append(res.Voters, addressHint{key[:], p2p.OwnAddresses(v.Host)})
			}

			m, err := p2p.NewPeerManager(n.Host, n.Access, p2p.PeerManagerConfig{
				Logger: slog.New(slog.DiscardHandler),
				Voters: func(from int64, _ func(peer.ID) []string) ([]byte, error) {
					return answerWith(res, r.Fed.LogKeys["a"], from)
				},
			})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = m.Close() })
		}
		answer(removed, response{}, removed)
		answer(honest, response{Changes: []change{removal}}, honest)
		answer(member, response{Changes: []change{voterChange(thief, action.VoterAdd, member.Key.Public()), refused}}, member, removed, honest)
		at := func(n *testhosts.Node) peer.AddrInfo { return peer.AddrInfo{ID: n.ID(), Addrs: n.Host.Addrs()} }

		f := NewFinder(r.NewHost(t, fsmtest.Key("workstation")), r.Fed.Document, "a", []peer.AddrInfo{at(member), at(r.Nodes[2])}, nil)
		for range len(r.Nodes) {
			if id, err := f.Voter(t.Context()); id != honest.ID() {
				t.Fatalf("the finder uses %v (%v), want the honest voter %v", id, err, honest.ID())
			}
			f.Failed(honest.ID())
		}
		if err := honest.Host.Close(); err != nil {
			t.Fatal(err)
		}
		for i, liar := range []*testhosts.Node{removed, member} {
			again := NewFinder(r.NewHost(t, fsmtest.Key(fmt.Sprint("restarted-", i))), r.Fed.Document, "a", nil, f.State())
			if err := again.Meet(t.Context(), at(liar)); !errors.Is(err, ErrNotVoter) {
				t.Errorf("after a restart, and without the honest voter, liar %d gives %v, want %v",
					i, err, ErrNotVoter)
			}
		}
	})
}

// FuzzChanges reads what a node sends, and what a client has saved. Without an operator's key, nothing makes a node a
// voter.
func FuzzChanges(f *testing.F) {
	fed := fsmtest.New(1, 1)
	node := federation.Key(fsmtest.Key("node").Public())
	res := response{
		Changes: []change{
			adoption(fed.Next(fsmtest.Stricter)), voterChange(fed.Agent("thief", hour), action.VoterAdd, node),
		},
		Voters: []addressHint{{node[:], []string{"/ip4/192.0.2.1/tcp/1"}}},
	}

	testhosts.Seed(f, res)
	f.Add(NewFinder(nil, fed.Document, "a", nil, nil).State())
	f.Fuzz(func(t *testing.T, text []byte) {
		Covers(text, text)

		finder := NewFinder(nil, fed.Document, "a", nil, text)
		var res response
		if p2p.Unmarshal(text, &res) == nil {
			finder.learnAddresses(res.Voters)
			finder.history.firstUnseen(&res.Head)
			res.Head.isSigned("a")
		}
		if finder.history.withChanges(res.Changes).isVoter(node) {
			t.Error("the node has become a voter")
		}
	})
}
