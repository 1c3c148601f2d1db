package discover

import (
	"fmt"
	"slices"
	"strings"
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
	"github.com/bizra/bizra/test/kit/check"
)

func TestVoterTracker_NeverForgetsRemoval(t *testing.T) {
	f := fsmtest.New(2, 1)
	bootstrapVoter, second, third, logKey := f.Nodes["a"][0], fsmtest.Key("second"), fsmtest.Key("third"), f.LogKeys["a"]
	operator := f.Operator("a", hour)
	changes := []change{
		adoption(f),
		voterChange(operator, action.VoterAdd, second.Public()),
		voterChange(operator, action.VoterRemove, bootstrapVoter.Public()),
		voterChange(operator, action.VoterAdd, third.Public()),
	}

	runWithTracker(t, f.Next(fsmtest.Stricter), func(_ *testing.T, s *trackerFixture) {
		s.presentHistory(third, logKey, changes...)
		s.assertVoters("after the history of a region that lacks the latest document", second, third)
		s.restart(f)
		s.assertVoters("after a restart", second, third)
		s.presentHistory(second, logKey, changes[:2]...)
		s.assertVoters("after an old head", second, third)
		s.presentHistory(bootstrapVoter, logKey, voterChange(operator, action.VoterRemove, second.Public()))
		s.assertVoters("after a refused proof from the removed voter", second, third)

		data := map[string]any{"region": "a", "survivor": federation.Key(second.Public()).String()}
		recovered := []change{changes[0], changes[1], signedChange(operator, action.RegionRecover, data)}
		s.presentHistory(second, logKey, recovered...)
		s.presentHistory(third, logKey, changes...)
		s.assertVoters("after a recovery, and a head from before it", second)

		thief := fsmtest.Key("thief")
		s.presentHistory(thief, logKey, append(recovered, voterChange(operator, action.VoterAdd, thief.Public()))...)
		s.assertVoters("after the theft of both keys", second, thief)

		newKey := fsmtest.Key("new log key")
		s.restart(withLogKey(f, newKey))
		s.presentHistory(second, newKey, append(recovered, adoption(withLogKey(f, newKey), operator))...)
		s.assertVoters("with new keys", second)
	})
}

// A node at a voter's address signs its history with a log key that the tracker does not know yet.
func TestVoterTracker_AcceptsNewLogKeyOnlyWithValidDecision(t *testing.T) {
	f := fsmtest.New(2, 1)
	bootstrapVoter, successor, newKey := f.Nodes["a"][0], fsmtest.Key("successor"), fsmtest.Key("new log key")
	succession, rekeyed := replacement(f.Operator("a", hour), bootstrapVoter, successor), withLogKey(f, newKey)

	runWithTracker(t, f, func(t *testing.T, s *trackerFixture) {
		present := func(document change) error {
			id := s.startNode(servedHistory{successor, newKey, []change{adoption(f), succession, document}})
			return s.syncFromPeer(&s.voterClass, historyRequest{peer: id, region: "a", atVotersAddress: true})
		}

		check.ErrorIs(t, present(forgedAdoption(f, rekeyed, "a", "b")), errUnsigned)
		s.assertVoters("after forged votes", bootstrapVoter)
		check.NoError(t, present(federationAdoption(f, rekeyed, "a", "b")))
		s.assertVoters("after valid votes", successor)
	})
}

func TestVoterTracker_EnforcesLimits(t *testing.T) {
	f := fsmtest.New(2, 1)
	runWithTracker(t, f, func(t *testing.T, s *trackerFixture) {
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
			id := s.serveHistory(fsmtest.Key(name), func(int64) ([]byte, error) { return page, err })
			digest := c.named.digest()
			named := &head{Digests: slices.Repeat(digest[:], c.count)}
			got := fetchPages(t.Context(), s.cfg.Host, id, named, 0, func([]change) error { return nil })
			if !strings.Contains(fmt.Sprint(got), c.want) {
				t.Errorf("%s: got %v, want %q", name, got, c.want)
			}
		}

		oversized := &voterSet{}
		for i := range voterKeysMax {
			oversized.Retired = append(oversized.Retired, fmt.Sprintf("%064x", i))
		}
		if err := s.mergeVoterSet(&f.Document.Regions[0], oversized, nil); err == nil {
			t.Errorf("a region has more than %d keys", voterKeysMax)
		}

		for i := range sharedRequestsMax + 1 {
			s.OnSummary(peer.ID(fmt.Sprint(i)), "a", []byte("news"))
		}
		s.OnSummary(p2p.PeerID(f.Nodes["a"][0].Public()), "a", []byte("news"))
		synctest.Wait()
		if strangers, known := len(s.unauthorizedClass.inFlight), len(s.voterClass.inFlight); strangers != sharedRequestsMax || known != 1 {
			t.Errorf("it asks %d strangers and %d voters, want %d and 1", strangers, known, sharedRequestsMax)
		}
	})
}

func TestVoterTracker_AcceptsAtMostFiveVoters(t *testing.T) {
	f := fsmtest.New(2, 1)
	bootstrapVoter, logKey, operator := f.Nodes["a"][0], f.LogKeys["a"], f.Operator("a", hour)
	addVoters := func(label string, count int) (keys []*pci.PrivateKey, changes []change) {
		for i := range count {
			keys = append(keys, fsmtest.Key(fmt.Sprint(label, i)))
			changes = append(changes, voterChange(operator, action.VoterAdd, keys[i].Public()))
		}
		return keys, changes
	}

	runWithTracker(t, f, func(_ *testing.T, s *trackerFixture) {
		forged, changes := addVoters("forged", federation.VotersMax)
		s.presentHistory(bootstrapVoter, logKey, changes...)
		s.assertVoters("after a history with six voters", bootstrapVoter)
		s.presentHistory(bootstrapVoter, logKey, changes[:4]...)
		s.assertVoters("after a history with five", append(forged[:4], bootstrapVoter)...)

		later, changes := addVoters("later", 3)
		s.presentHistory(later[0], logKey, append(changes, voterChange(operator, action.VoterRemove, bootstrapVoter.Public()))...)
		s.assertVoters("after two histories that add up to seven", later...)
	})
}

// The voters of region c name many peers that repeat a's head, and then send no page.
func TestVoterTracker_StallingRegionDoesNotDelayOthers(t *testing.T) {
	f := fsmtest.New(3, federation.VotersMax)
	added, logKey := fsmtest.Key("added"), f.LogKeys["a"]
	operator := f.Operator("a", hour)
	history := response{Changes: []change{
		voterChange(operator, action.VoterRemove, f.Nodes["a"][0].Public()),
		voterChange(operator, action.VoterAdd, added.Public()),
	}}

	runWithTracker(t, f, func(t *testing.T, s *trackerFixture) {
		release := make(chan struct{})
		defer close(release)
		stall := func(from int64) ([]byte, error) {
			if from != headOnly {
				<-release
			}
			return encodeResponse(history, logKey, from)
		}

		liar := p2p.PeerID(f.Nodes["c"][0].Public())
		for i := range requestsPerVoterMax + 1 {
			s.OnUnknownVoter(liar, s.serveHistory(fsmtest.Key(fmt.Sprint("silent", i)), stall), "a", nil)
		}
		<-time.After(time.Second)
		s.mu.Lock()
		open := len(s.voterClass.inFlight)
		s.mu.Unlock()
		if open != requestsPerVoterMax {
			t.Errorf("one voter has caused %d requests, want %d", open, requestsPerVoterMax)
		}

		id := s.serveHistory(added, func(from int64) ([]byte, error) { return encodeResponse(history, logKey, from) })
		s.OnUnknownVoter(p2p.PeerID(f.Nodes["a"][1].Public()), id, "a", nil)
		<-time.After(time.Second)
		s.assertVoters("a second after an honest voter has named the new one", append(f.Nodes["a"][1:], added)...)
	})
}
