package p2p

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/fsm/fsmtest"
)

// accessFixture has one peer of each kind that a node of region a can encounter.
type accessFixture struct {
	fed     *fsmtest.Federation
	raft    RaftPeers
	hasRaft bool
	peers   map[string]peer.ID
}

func newAccessFixture(t *testing.T) *accessFixture {
	fed := fsmtest.New(2, 3)
	c := &accessFixture{fed: fed, peers: map[string]peer.ID{
		"listed voter":                     idOf(t, fed.Nodes["a"][0]),
		"listed, removed from Raft":        idOf(t, fed.Nodes["a"][2]),
		"voter that is not listed":         idOf(t, fsmtest.Key("replacement")),
		"Raft non-voter, not listed":       idOf(t, fsmtest.Key("catching-up")),
		"invited read replica":             idOf(t, fsmtest.Key("replica")),
		"read replica, invitation expired": idOf(t, fsmtest.Key("late")),
		"listed voter of another region":   idOf(t, fed.Nodes["b"][0]),
		"voter by another's ledger":        idOf(t, fsmtest.Key("b-new")),
		"registered agent":                 idOf(t, fsmtest.Key("agent")),
		"unknown key":                      idOf(t, fsmtest.Key("stranger")),
	}}

	c.raft = NewRaftPeers([]peer.ID{c.peers["listed voter"], idOf(t, fed.Nodes["a"][1]), c.peers["voter that is not listed"]},
		[]peer.ID{c.peers["Raft non-voter, not listed"]})
	return c
}

func (c *accessFixture) newAccess(t *testing.T, logger *slog.Logger) *Access {
	a := newAccessWith(t, AccessConfig{
		Region: "a", Raft: func() (RaftPeers, bool) { return c.raft, c.hasRaft },
		Client: func(p peer.ID) bool { return p == c.peers["registered agent"] }, Logger: logger,
		Foreign: func() map[peer.ID]ForeignVoter {
			return map[peer.ID]ForeignVoter{
				c.peers["voter by another's ledger"]: {
					Regions:   []string{"b"},
					Addresses: []string{"/ip4/10.1.1.1/tcp/1"},
				},
				c.peers["listed voter"]: {Regions: []string{"b"}},
			}
		},
	}, c.fed.Document)

	for label, lifetime := range map[string]time.Duration{"replica": time.Hour, "late": time.Minute} {
		addCachedReplica(a, idOf(t, fsmtest.Key(label)), lifetime)
	}

	return a
}

func TestAccess_EveryRoleAndProtocol(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newAccessFixture(t)
		c.hasRaft = true
		a := c.newAccess(t, nil)
		advanceClock(2 * time.Minute)

		// This list is not derived from Rules, so that the test notices changes of the rules.
		const all = "raft submit http entries join status keys read gossip certificates patterns anchors mirror pending"
		expect := map[string]struct {
			role   Role
			allow  string
			reason error
		}{
			"listed voter":             {Voter, all, ErrOwnRegion},
			"voter that is not listed": {Voter, all, ErrOwnRegion},
			"listed, removed from Raft": {
				ReadReplica, "submit http entries join status read gossip certificates patterns anchors", ErrNotVoter,
			},
			"Raft non-voter, not listed": {
				ReadReplica, "submit http entries join status read gossip certificates patterns anchors", ErrNotVoter,
			},
			"invited read replica": {
				ReadReplica, "submit http entries join status read gossip certificates patterns anchors", ErrNotVoter,
			},
			"read replica, invitation expired": {Unauthorized, "join", ErrUnauthorized},
			"listed voter of another region":   {Foreign, "join entries attest direct gossip certificates patterns mirror", ErrForeignRegion},
			"voter by another's ledger":        {Foreign, "join entries attest direct gossip certificates patterns mirror", ErrForeignRegion},
			"registered agent":                 {Client, "join http", ErrClient},
			"unknown key":                      {Unauthorized, "join", ErrUnauthorized},
		}
		if len(expect) != len(c.peers) {
			t.Fatalf("%d of %d peers are expected", len(expect), len(c.peers))
		}

		asked := 0
		for name, want := range expect {
			id := c.peers[name]
			if role := a.Role(id); role != want.role {
				t.Errorf("%s is a %v, want %v", name, role, want.role)
			}

			for _, rule := range Rules() {
				proto := rule.Protocol
				asked++
				short := strings.Split(string(proto), "/")[2]
				reason := want.reason
				if proto == ProtocolAttest && want.role >= ReadReplica {
					reason = ErrOwnRegion
				}

				err := a.Allow(id, proto)
				allowed := slices.Contains(strings.Fields(want.allow+" bootstrap recover readmission"), short)
				if allowed != (err == nil) {
					t.Errorf("%s speaking %s: %v, want allowed = %v", name, short, err, allowed)
				} else if err != nil && (!errors.Is(err, ErrRefused) || !errors.Is(err, reason)) {
					t.Errorf("%s speaking %s: %v, want the reason %v", name, short, err, reason)
				}
			}

			if err := a.Allow(id, "/bizra/raft/9.9.9"); !errors.Is(err, ErrUnknownProtocol) {
				t.Errorf("%s speaking an unknown protocol: %v", name, err)
			}
		}

		if asked != 10*18 {
			t.Errorf("asked %d combinations, want 180", asked)
		}
	})
}

func TestAccess_UsesDocumentVotersWithoutRaft(t *testing.T) {
	c := newAccessFixture(t)
	a := c.newAccess(t, nil)
	removed, unlisted := c.peers["listed, removed from Raft"], c.peers["voter that is not listed"]
	if a.Role(removed) != Voter || a.Role(unlisted) != Unauthorized {
		t.Errorf("before: listed is %v, unlisted %v; want voter, stranger", a.Role(removed), a.Role(unlisted))
	}

	c.hasRaft = true
	if a.Role(removed) != ReadReplica || a.Role(unlisted) != Voter {
		t.Errorf("after: removed is %v, replacement %v; want read replica, voter", a.Role(removed), a.Role(unlisted))
	}

	for _, name := range []string{"listed voter of another region", "voter by another's ledger"} {
		if got := a.RegionOf(c.peers[name]); got != "b" {
			t.Errorf("region of the %s: %q", name, got)
		}
	}

	if n := len(a.OwnRegion()); n != 3+1+1+2 {
		t.Errorf("own region has %d nodes, want 7: 3 listed, 1 replacement, 1 non-voter, 2 invited", n)
	}
}

func TestAccess_WithoutDocument(t *testing.T) {
	c := newAccessFixture(t)
	a := newAccess(t, "a", nil)
	for name, id := range c.peers {
		if a.Role(id) != Unauthorized || a.Allow(id, ProtocolJoin) != nil || a.Allow(id, ProtocolRaft) == nil {
			t.Errorf("%s: must be a stranger who may only join", name)
		}
	}

	if err := newAccess(t, "nowhere", nil).SetDocument(c.fed.Document); err == nil {
		t.Error("a document without the own region was taken")
	}
}

func TestAccess_LogsRefusalsOncePerMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		c := newAccessFixture(t)
		a := c.newAccess(t, slog.New(slog.NewTextHandler(&log, nil)))
		refuse := func(name string, proto protocol.ID) {
			if a.Allow(c.peers[name], proto) == nil {
				t.Fatalf("%s may speak %s", name, proto)
			}
		}

		for range 5 {
			refuse("unknown key", ProtocolRaft)
			refuse("invited read replica", ProtocolRaft)
		}

		refuse("unknown key", "/made/up/1")
		refuse("unknown key", "/made/up/2")
		if n := strings.Count(log.String(), "peer refused"); n != 2 {
			t.Errorf("%d lines for two peers in a minute, want 2:\n%s", n, log.String())
		}

		advanceClock(time.Minute)
		refuse("unknown key", ProtocolRaft)
		if n := strings.Count(log.String(), "peer refused"); n != 3 {
			t.Errorf("%d lines after the minute, want 3", n)
		}

		for i := range 2 * refusalLogPeersMax {
			_ = a.Allow(idOf(t, fsmtest.Key(fmt.Sprint("flood-", i))), ProtocolRaft)
		}

		if n := len(a.refusals.logged); n > refusalLogPeersMax {
			t.Errorf("%d peers remembered for logging, at most %d", n, refusalLogPeersMax)
		}
	})
}

func TestAccess_DoesNotWarnWhileBehind(t *testing.T) {
	for _, behind := range []bool{false, true} {
		var log bytes.Buffer
		c := newAccessFixture(t)
		a := c.newAccess(t, slog.New(slog.NewTextHandler(&log, nil)))
		a.cfg.Behind = func() bool { return behind }

		if a.Allow(c.peers["unknown key"], ProtocolGossip) == nil {
			t.Fatalf("behind: %v; an unknown peer may gossip", behind)
		}
		if text := log.String(); !strings.Contains(text, "peer refused") || strings.Contains(text, "WARN") == behind {
			t.Errorf("behind: %v; the log has %q", behind, text)
		}
	}
}

// Another region lists the key of one of our agents as its voter. The agent must keep its rights.
func TestAccess_ForeignRegionCannotLockOutAgent(t *testing.T) {
	fed, agent := fsmtest.New(2, 1), idOf(t, fsmtest.Key("agent"))
	a := newAccessWith(t, AccessConfig{
		Region: "a", Client: func(p peer.ID) bool { return p == agent },
		Foreign: func() map[peer.ID]ForeignVoter { return map[peer.ID]ForeignVoter{agent: {Regions: []string{"b"}}} },
	}, fed.Document)
	if a.Role(agent) != Foreign {
		t.Fatalf("the agent is a %v: nothing was tried", a.Role(agent))
	}
	if err := a.Allow(agent, ProtocolHTTP); err != nil {
		t.Error(err)
	}
	if err := a.Allow(agent, ProtocolStatus); !errors.Is(err, ErrForeignRegion) {
		t.Errorf("status: %v", err)
	}
}
