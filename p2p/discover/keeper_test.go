package discover

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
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

// stage has a node of region b, and hosts that tell it about region a.
type stage struct {
	*Keeper
	t      *testing.T
	hosts  *testhosts.Region
	served map[peer.ID]*atomic.Pointer[func(int64) ([]byte, error)]
}

func onStage(t *testing.T, trusted *fsmtest.Federation, run func(t *testing.T, s *stage)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &stage{t: t, hosts: testhosts.InMemory(t, 0, 0)}
		s.served = map[peer.ID]*atomic.Pointer[func(int64) ([]byte, error)]{}
		s.Keeper = &Keeper{cfg: KeeperConfig{
			Host:     s.hosts.NewHost(t, fsmtest.Key("watcher")),
			Source:   &Source{Read: func(func(Ledger) error) error { return ErrNoLedger }},
			Path:     filepath.Join(t.TempDir(), "voters.json"),
			Votes:    func() bool { return true },
			OnChange: func() {},
			Log:      slog.New(slog.DiscardHandler),
		}}
		s.restart(trusted)
		run(t, s)
	})
}

func (s *stage) restart(trusted *fsmtest.Federation) {
	cfg := s.cfg
	cfg.Access = p2p.NewAccess(p2p.AccessConfig{Region: "b", Logger: cfg.Log})
	err1 := cfg.Access.SetDocument(trusted.Document)
	keeper, err2 := OpenKeeper(cfg)
	if err := errors.Join(err1, err2); err != nil {
		s.t.Fatal(err)
	}

	s.Keeper = keeper
	s.t.Cleanup(func() { _ = keeper.Close() })
}

func (s *stage) serve(sender *pci.PrivateKey, answer func(from int64) ([]byte, error)) peer.ID {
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

	s.served[id].Store(&answer)
	return id
}

// show lets a sender show a history, and waits for the result.
func (s *stage) show(sender *pci.PrivateKey, logKey pci.Signer, changes ...change) peer.ID {
	id := s.serve(sender, func(from int64) ([]byte, error) { return answerWith(response{Changes: changes}, logKey, from) })
	s.Shown(id, "a", []byte("news"))
	<-time.After(time.Minute)
	return id
}

func (s *stage) wantVoters(when string, keys ...*pci.PrivateKey) {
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

func withLogKey(f *fsmtest.Federation, key *pci.PrivateKey) *fsmtest.Federation {
	return f.Next(func(d *federation.Document) { d.SetKeys(&d.Regions[0], key.Public(), fsmtest.Key("cosign").Public()) })
}

// impostor names a key that it does not have.
type impostor struct {
	pci.Signer
	of pci.Signer
}

func (i impostor) Public() [32]byte { return i.of.Public() }

func TestAHistoryNeedsBothSignatures(t *testing.T) {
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
			onStage(t, c.trusted, func(t *testing.T, s *stage) {
				id := s.show(node, c.logKey, c.changes...)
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

func TestARemovalIsNeverForgotten(t *testing.T) {
	f := fsmtest.New(2, 1)
	founder, second, third, logKey := f.Nodes["a"][0], fsmtest.Key("second"), fsmtest.Key("third"), f.LogKeys["a"]
	operator := f.Operator("a", hour)
	changes := []change{
		adoption(f),
		voterChange(operator, action.VoterAdd, second.Public()),
		voterChange(operator, action.VoterRemove, founder.Public()),
		voterChange(operator, action.VoterAdd, third.Public()),
	}

	onStage(t, f.Next(fsmtest.Stricter), func(_ *testing.T, s *stage) {
		s.show(third, logKey, changes...)
		s.wantVoters("after the history of a region that lacks the newest document", second, third)
		s.restart(f)
		s.wantVoters("after a restart", second, third)
		s.show(second, logKey, changes[:2]...)
		s.wantVoters("after an old head", second, third)
		s.show(founder, logKey, voterChange(operator, action.VoterRemove, second.Public()))
		s.wantVoters("after a refused proof from the removed voter", second, third)

		data := map[string]any{"region": "a", "survivor": federation.Key(second.Public()).String()}
		recovered := []change{changes[0], changes[1], signedBy(operator, action.RegionRecover, data)}
		s.show(second, logKey, recovered...)
		s.show(third, logKey, changes...)
		s.wantVoters("after a recovery, and a head from before it", second)

		thief := fsmtest.Key("thief")
		s.show(thief, logKey, append(recovered, voterChange(operator, action.VoterAdd, thief.Public()))...)
		s.wantVoters("after the theft of both keys", second, thief)

		newKey := fsmtest.Key("new log key")
		s.restart(withLogKey(f, newKey))
		s.show(second, newKey, append(recovered, adoption(withLogKey(f, newKey), operator))...)
		s.wantVoters("with new keys", second)
	})
}

func TestAnInvitationPinsTheRemovals(t *testing.T) {
	f := fsmtest.New(2, 3)
	removed, honest, logKey := f.Nodes["a"][0], f.Nodes["a"][1], f.LogKeys["a"]
	removal := voterChange(f.Operator("a", hour), action.VoterRemove, removed.Public())
	later := voterChange(f.Operator("a", hour), action.VoterRemove, f.Nodes["a"][2].Public())
	pin := Pin{f.Document.Digest(), newHistory(f.Document, "a").withChanges([]change{removal}).removalsDigest}

	onStage(t, f, func(t *testing.T, s *stage) {
		finder := NewPinnedFinder(s.cfg.Host, pin, "a", nil)
		liar := s.show(removed, logKey, adoption(f), later)
		if err := finder.Meet(t.Context(), peer.AddrInfo{ID: liar}); !errors.Is(err, ErrNotVoter) {
			t.Errorf("a voter that hides its removal gives %v, want %v", err, ErrNotVoter)
		}

		voter := s.show(honest, logKey, adoption(f), removal, later, adoption(f.Next(fsmtest.Stricter)))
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

func TestHistoriesAreLimited(t *testing.T) {
	f := fsmtest.New(2, 1)
	onStage(t, f, func(t *testing.T, s *stage) {
		small, large := change{Document: []byte("x")}, change{Document: make([]byte, federation.DocumentBytesMax)}
		for name, c := range map[string]struct {
			named, sent change
			count       int
			want        string
		}{
			"attached proofs": {small, change{Proofs: [][]byte{{1}}, Document: small.Document}, 1, "voter changes that differ"},
			"many pages":      {small, small, pagesMax + 1, "more than"},
			"many bytes":      {large, large, historyBytesMax/large.size() + 2, "more than"},
		} {
			page, err := cbor.Marshal(response{Changes: []change{c.sent}})
			id := s.serve(fsmtest.Key(name), func(int64) ([]byte, error) { return page, err })
			digest := c.named.digest()
			named := &head{Digests: slices.Repeat(digest[:], c.count)}
			got := fetchPages(t.Context(), s.cfg.Host, id, named, 0, func([]change) error { return nil })
			if !strings.Contains(fmt.Sprint(got), c.want) {
				t.Errorf("%s: got %v, want %q", name, got, c.want)
			}
		}

		crowd := &voterSet{}
		for i := range keysMax {
			crowd.Retired = append(crowd.Retired, fmt.Sprintf("%064x", i))
		}
		if err := s.mergeVoterSet(&f.Document.Regions[0], crowd, nil); err == nil {
			t.Errorf("a region has more than %d keys", keysMax)
		}

		for i := range sharedRequestsMax + 1 {
			s.Shown(peer.ID(fmt.Sprint(i)), "a", []byte("news"))
		}
		s.Shown(p2p.PeerID(f.Nodes["a"][0].Public()), "a", []byte("news"))
		synctest.Wait()
		if strangers, known := len(s.unauthorizedClass.inFlight), len(s.voterClass.inFlight); strangers != sharedRequestsMax || known != 1 {
			t.Errorf("it asks %d strangers and %d voters, want %d and 1", strangers, known, sharedRequestsMax)
		}
	})
}

// FuzzStoredVoters reads a node's file. It is either usable, or the error says what to do.
func FuzzStoredVoters(f *testing.F) {
	f.Add(`{"a":{"voters":{"` + strings.Repeat("1", 64) + `":[]}}}`)
	f.Add(`{"a":{"retired":["x"]}}`)
	f.Add(`{"a":null}`)
	f.Fuzz(func(t *testing.T, text string) {
		path := filepath.Join(t.TempDir(), "voters.json")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := ReadChanges(path); err != nil && !strings.Contains(err.Error(), "delete it") {
			t.Errorf("the error gives no advice: %v", err)
		}
	})
}

// A line can be valid for a year, and names the voters of its first day.
func TestAVoterRemovedAfterAnInvitationPlantsNoDocument(t *testing.T) {
	f := fsmtest.New(2, 3)
	removed, honest, logKey := f.Nodes["a"][0], f.Nodes["a"][1], f.LogKeys["a"]
	removal := voterChange(f.Operator("a", hour), action.VoterRemove, removed.Public())

	onStage(t, f, func(t *testing.T, s *stage) {
		liar := s.show(removed, logKey, adoption(f), adoption(withLogKey(f, fsmtest.Key("forged"))))
		voter := s.show(honest, logKey, adoption(f), removal)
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

func TestAHistoryHasAtMostFiveVoters(t *testing.T) {
	f := fsmtest.New(2, 1)
	founder, logKey, operator := f.Nodes["a"][0], f.LogKeys["a"], f.Operator("a", hour)
	adding := func(label string, count int) (keys []*pci.PrivateKey, changes []change) {
		for i := range count {
			keys = append(keys, fsmtest.Key(fmt.Sprint(label, i)))
			changes = append(changes, voterChange(operator, action.VoterAdd, keys[i].Public()))
		}
		return keys, changes
	}

	onStage(t, f, func(_ *testing.T, s *stage) {
		forged, changes := adding("forged", federation.VotersMax)
		s.show(founder, logKey, changes...)
		s.wantVoters("after a history with six voters", founder)
		s.show(founder, logKey, changes[:4]...)
		s.wantVoters("after a history with five", append(forged[:4], founder)...)

		later, changes := adding("later", 3)
		s.show(later[0], logKey, append(changes, voterChange(operator, action.VoterRemove, founder.Public()))...)
		s.wantVoters("after two histories that add up to seven", later...)
	})
}

// The voters of region c name many peers that repeat a's head, and then send no page.
func TestOneRegionDoesNotDelayTheHistoryOfAnother(t *testing.T) {
	f := fsmtest.New(3, federation.VotersMax)
	added, logKey := fsmtest.Key("added"), f.LogKeys["a"]
	operator := f.Operator("a", hour)
	history := response{Changes: []change{
		voterChange(operator, action.VoterRemove, f.Nodes["a"][0].Public()),
		voterChange(operator, action.VoterAdd, added.Public()),
	}}

	onStage(t, f, func(t *testing.T, s *stage) {
		release := make(chan struct{})
		defer close(release)
		stall := func(from int64) ([]byte, error) {
			if from != headOnly {
				<-release
			}
			return answerWith(history, logKey, from)
		}

		liar := p2p.PeerID(f.Nodes["c"][0].Public())
		for i := range requestsPerVoterMax + 1 {
			s.Mentioned(liar, s.serve(fsmtest.Key(fmt.Sprint("silent", i)), stall), "a", nil)
		}
		<-time.After(time.Second)
		s.mu.Lock()
		open := len(s.voterClass.inFlight)
		s.mu.Unlock()
		if open != requestsPerVoterMax {
			t.Errorf("one voter has caused %d questions, want %d", open, requestsPerVoterMax)
		}

		id := s.serve(added, func(from int64) ([]byte, error) { return answerWith(history, logKey, from) })
		s.Mentioned(p2p.PeerID(f.Nodes["a"][1].Public()), id, "a", nil)
		<-time.After(time.Second)
		s.wantVoters("a second after an honest voter has named the new one", append(f.Nodes["a"][1:], added)...)
	})
}
