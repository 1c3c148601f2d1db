package discover

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testhosts"
)

func TestHistory_AcceptsOnlyOperatorChanges(t *testing.T) {
	f := fsmtest.New(1, 3)
	bootstrapVoter, node := federation.Key(f.Nodes["a"][0].Public()), federation.Key(fsmtest.Key("node").Public())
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
	add, forged := voterChange(operator, action.VoterAdd, node), voterChange(operator, action.VoterAdd, bootstrapVoter)
	forged.Proofs[0] = []byte(strings.Replace(string(forged.Proofs[0]), bootstrapVoter.String(), node.String(), 1))
	recovery := func(survivor federation.Key) change {
		return signedChange(later, action.RegionRecover, map[string]any{"region": "a", "survivor": survivor.String()})
	}
	for name, c := range map[string]struct {
		trusted                   *fsmtest.Federation
		changes                   []change
		bootstrapVotes, nodeVotes bool
	}{
		"no change":         {f, nil, true, false},
		"added":             {f, []change{add}, true, true},
		"added by an agent": {f, []change{voterChange(other, action.VoterAdd, node)}, true, false},
		"a changed proof":   {f, []change{forged}, true, false},
		"added to another region": {
			f,
			[]change{
				signedChange(operator, action.RegionVoter, map[string]any{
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
				signedChange(operator, action.RegionVoter, map[string]any{
					"region":   "a",
					"op":       action.VoterReplace,
					"node":     node.String(),
					"replaces": bootstrapVoter.String(),
				}),
			},
			false, true,
		},
		"an old proof of a removed": {f, []change{voterChange(operator, action.VoterRemove, node), add}, true, false},
		"recovered":                 {f, []change{add, recovery(node)}, false, true},
		"lost in a recovery":        {f, []change{recovery(bootstrapVoter), add}, true, false},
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
		if h.isVoter(bootstrapVoter) != c.bootstrapVotes || h.isVoter(node) != c.nodeVotes {
			t.Errorf("%s: the bootstrap voter votes: %v, the node votes: %v; want %v and %v",
				name, h.isVoter(bootstrapVoter), h.isVoter(node), c.bootstrapVotes, c.nodeVotes)
		}
	}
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

// impostor claims a public key whose private key it does not have.
type impostor struct {
	pci.Signer
	of pci.Signer
}

func (i impostor) Public() [32]byte { return i.of.Public() }

func TestHistory_RequiresOperatorAndLogKeySignatures(t *testing.T) {
	f := fsmtest.New(2, 1)
	node, oldKey, newKey := fsmtest.Key("node"), f.LogKeys["a"], fsmtest.Key("new log key")
	operator := f.Operator("a", hour)
	add := voterChange(operator, action.VoterAdd, node.Public())
	rotated := withLogKey(f, newKey)
	rotation := []change{adoption(f), add, adoption(rotated, operator)}
	replaced := f.Next(func(d *federation.Document) { d.Regions[0].Generation, d.Regions[0].LogKey = 2, newKey.Public() })

	for name, c := range map[string]struct {
		trusted *fsmtest.Federation
		logKey  pci.Signer
		changes []change
		votes   bool
	}{
		"both":                     {f, oldKey, []change{add}, true},
		"only the operator":        {f, nil, []change{add}, false},
		"a false signature":        {f, impostor{node, oldKey}, []change{add}, false},
		"another region's log key": {f, f.LogKeys["b"], []change{add}, false},
		"a self-made log key":      {f, newKey, rotation, false},
		"only the log key": {
			f, oldKey, []change{voterChange(f.Agent("thief", hour), action.VoterAdd, node.Public())}, false,
		},
		"the new log key":                {rotated, newKey, rotation, true},
		"a former log key":               {rotated, oldKey, rotation, false},
		"a region of a later document":   {replaced, newKey, []change{adoption(replaced), add}, true},
		"a voter of the replaced region": {replaced, newKey, []change{adoption(f), add, adoption(replaced)}, false},
	} {
		t.Run(name, func(t *testing.T) {
			runWithTracker(t, c.trusted, func(t *testing.T, s *trackerFixture) {
				id := s.presentHistory(node, c.logKey, c.changes...)
				if err := s.cfg.Access.Allow(id, p2p.ProtocolEntries); (err == nil) != c.votes {
					t.Errorf("a node says %v about the sender, want a voter: %v", err, c.votes)
				}

				workstation := NewFinder(s.cfg.Host, c.trusted.Document, "a", []peer.AddrInfo{{ID: id}}, nil)
				if _, err := workstation.Voter(t.Context()); (err == nil) != c.votes {
					t.Errorf("a workstation says %v about the sender, want a voter: %v", err, c.votes)
				}
			})
		})
	}
}

func TestHistory_RequiresValidCosignatureOrRecoveryKey(t *testing.T) {
	f := fsmtest.New(1, 1, fsmtest.TwoOperators)
	node, thief := federation.Key(fsmtest.Key("node").Public()), fsmtest.Key("thief")
	operator, bob, recovery := f.Operators["a"], fsmtest.Key("a-bob"), fsmtest.Key("a-recovery")

	for name, c := range map[string]struct {
		sender    pci.Signer
		cosigners []pci.Signer
		votes     bool
	}{
		"a cosigner":               {operator, []pci.Signer{bob}, true},
		"a false cosignature":      {operator, []pci.Signer{impostor{thief, bob}}, false},
		"a stranger's cosignature": {operator, []pci.Signer{thief}, false},
		"the recovery key":         {recovery, nil, true},
		"a false recovery key":     {impostor{thief, recovery}, nil, false},
		"a stranger's key":         {thief, nil, false},
	} {
		data := map[string]any{"op": action.VoterAdd, "node": node.String()}
		check.NoError(t, f.Document.Cosign("a", action.RegionVoter, data, &federation.Cosigners{AtMillis: hour}, c.cosigners...))
		proof := check.Must(pci.Sign(pci.Draft{
			Timestamp: time.UnixMilli(hour), AgentType: pci.AgentSAT, AgentID: "operator",
			Action: action.RegionVoter, Data: check.Must(pci.FromGo(data)),
		}, c.sender))

		h := newHistory(f.Document, "a").withChanges([]change{{Proofs: [][]byte{proof.Canonical()}}})
		if h.isVoter(node) != c.votes {
			t.Errorf("with %s, the node votes: %t, want %t", name, h.isVoter(node), c.votes)
		}
	}
}
