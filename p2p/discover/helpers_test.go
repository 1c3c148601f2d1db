package discover

import (
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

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

func signedChange(s *fsmtest.Sender, action string, data map[string]any) change {
	return change{Proofs: [][]byte{s.Sign(action, data, "").Canonical()}}
}

func voterChange(s *fsmtest.Sender, op string, node federation.Key) change {
	return signedChange(s, action.RegionVoter, map[string]any{"region": "a", "op": op, "node": node.String()})
}

func adoption(f *fsmtest.Federation, by ...*fsmtest.Sender) change {
	c := change{Document: f.Document.Canonical()}
	for _, s := range by {
		c.Proofs = append(c.Proofs, s.Sign(action.FederationApprove, f.Adopts(), "").Canonical())
	}
	return c
}

func replacement(operator *fsmtest.Sender, leaves, joins *pci.PrivateKey) change {
	return signedChange(operator, action.RegionVoter, map[string]any{
		"region":   "a",
		"op":       action.VoterReplace,
		"node":     federation.Key(joins.Public()).String(),
		"replaces": federation.Key(leaves.Public()).String(),
	})
}

// operatorAdoption returns the change with which the operator of a single region adopts a document.
func operatorAdoption(next *fsmtest.Federation, operator *fsmtest.Sender) change {
	c := signedChange(operator, action.FederationAdopt, next.Adopts())
	c.Document = next.Document.Canonical()
	return c
}

// federationAdoption returns the change for a document that the given regions have voted for.
func federationAdoption(was, next *fsmtest.Federation, regions ...string) change {
	vote := federation.Vote{Version: next.Document.Version, Round: 1, Commit: true, Digest: next.Document.Digest()}
	decision := federation.Decision{Version: vote.Version, Round: vote.Round, Digest: vote.Digest}
	for _, name := range regions {
		signature := fsmtest.Sign(was.Cosign[name], was.Document.VoteText(vote))
		decision.Endorsements = append(decision.Endorsements, federation.Endorsement{Region: name, Signature: signature})
	}

	text, _ := p2p.Marshal(decision)
	return change{Document: next.Document.Canonical(), Decision: text}
}

// forgedAdoption is like federationAdoption, but the regions' votes are signed with the wrong keys.
func forgedAdoption(was, next *fsmtest.Federation, regions ...string) change {
	forgers := *was
	forgers.Cosign = was.LogKeys
	return federationAdoption(&forgers, next, regions...)
}

func withLogKey(f *fsmtest.Federation, key *pci.PrivateKey) *fsmtest.Federation {
	return f.Next(func(d *federation.Document) { d.SetKeys(&d.Regions[0], key.Public(), fsmtest.Key("cosign").Public()) })
}

// encodeResponse returns what a node with this history responds to a request for position from. Without a log key, the
// head is unsigned.
func encodeResponse(res response, logKey pci.Signer, from int64) ([]byte, error) {
	if from != headOnly {
		return cbor.Marshal(response{Changes: pageOf(res.Changes, from)})
	}

	res.Head = headOf(res.Changes) // the changes stay in the response, where the receiver must ignore them
	if logKey != nil {
		if err := res.Head.sign("a", logKey); err != nil {
			return nil, err
		}
	}
	return cbor.Marshal(res)
}

// servedHistory is a node with the history that it serves.
type servedHistory struct {
	node    *pci.PrivateKey
	logKey  pci.Signer
	changes []change
}

func (s *trackerFixture) startNode(c servedHistory) peer.ID {
	return s.serveHistory(c.node, func(from int64) ([]byte, error) {
		return encodeResponse(response{Changes: c.changes}, c.logKey, from)
	})
}

// trackerFixture has the voter tracker of a node in region b, and hosts that serve histories of region a.
type trackerFixture struct {
	*VoterTracker
	t      *testing.T
	hosts  *testhosts.Region
	served map[peer.ID]*atomic.Pointer[func(int64) ([]byte, error)]
}

func (s *trackerFixture) restart(trusted *fsmtest.Federation) {
	cfg := s.cfg
	cfg.Access = p2p.NewAccess(p2p.AccessConfig{Region: "b", Logger: cfg.Log})
	err1 := cfg.Access.SetDocument(trusted.Document)
	keeper, err2 := OpenVoterTracker(cfg)
	if err := errors.Join(err1, err2); err != nil {
		s.t.Fatal(err)
	}

	s.VoterTracker = keeper
	s.t.Cleanup(func() { _ = keeper.Close() })
}

func (s *trackerFixture) serveHistory(sender *pci.PrivateKey, respond func(from int64) ([]byte, error)) peer.ID {
	id := p2p.PeerID(sender.Public())
	if s.served[id] == nil {
		current := &atomic.Pointer[func(int64) ([]byte, error)]{}
		s.served[id] = current
		access := p2p.NewAccess(p2p.AccessConfig{Region: "a", Client: func(peer.ID) bool { return true }})
		err1 := access.SetDocument(s.hosts.Fed.Document)
		m, err2 := p2p.NewPeerManager(s.hosts.NewHost(s.t, sender), access, p2p.PeerManagerConfig{
			Logger: s.cfg.Log,
			Voters: func(from int64, _ func(peer.ID) []string) ([]byte, error) { return (*current.Load())(from) },
		})
		if err := errors.Join(err1, err2); err != nil {
			s.t.Fatal(err)
		}
		s.t.Cleanup(func() { _ = m.Close() })
	}

	s.served[id].Store(&respond)
	return id
}

// presentHistory makes a sender present a history to the tracker, and waits for the result.
func (s *trackerFixture) presentHistory(sender *pci.PrivateKey, logKey pci.Signer, changes ...change) peer.ID {
	id := s.serveHistory(sender, func(from int64) ([]byte, error) { return encodeResponse(response{Changes: changes}, logKey, from) })
	s.OnSummary(id, "a", []byte("news"))
	<-time.After(time.Minute)
	return id
}

func (s *trackerFixture) assertVoters(when string, keys ...*pci.PrivateKey) {
	s.t.Helper()
	var want []peer.ID
	for _, key := range keys {
		want = append(want, p2p.PeerID(key.Public()))
	}
	slices.Sort(want)
	if got := s.cfg.Access.ForeignVoters("a"); !slices.Equal(got, want) {
		s.t.Errorf("%s, the voters are %v, want %v", when, got, want)
	}
}

func runWithTracker(t *testing.T, trusted *fsmtest.Federation, run func(t *testing.T, s *trackerFixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &trackerFixture{t: t, hosts: testhosts.InMemory(t, 0, 0)}
		s.served = map[peer.ID]*atomic.Pointer[func(int64) ([]byte, error)]{}
		s.VoterTracker = &VoterTracker{cfg: VoterTrackerConfig{
			Host:     s.hosts.NewHost(t, fsmtest.Key("watcher")),
			Source:   &Source{Read: func(func(Ledger) error) error { return ErrNoLedger }},
			Path:     filepath.Join(t.TempDir(), "voters.json"),
			IsVoter:  func() bool { return true },
			OnChange: func() {},
			Log:      slog.New(slog.DiscardHandler),
		}}
		s.restart(trusted)
		run(t, s)
	})
}
