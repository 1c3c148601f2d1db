package voters

import (
	"log/slog"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/testregion"
)

// fakeVersionRaft is a region of two voters. It records the state version that it was asked to activate.
type fakeVersionRaft struct {
	self, other peer.ID
	isLeader    bool
	raised      int64
}

func (r *fakeVersionRaft) IsLeader() bool { return r.isLeader }

func (r *fakeVersionRaft) Configuration() raft.Configuration {
	return raft.Configuration{
		Servers: []raft.Server{{ID: raft.ServerID(r.self.String())}, {ID: raft.ServerID(r.other.String())}},
	}
}

func (r *fakeVersionRaft) RaiseVersion(version int64, _ string) error {
	r.raised = version
	return nil
}

func TestVersions_ActivateOnlyWhenSupported(t *testing.T) {
	const now, next = fsm.LatestStateVersion, fsm.LatestStateVersion + 1
	a := testregion.New(t, fsmtest.New(4, 3), "a")
	voters := a.Document().Regions[0].Voters
	quorum := map[string]int64{"b": next, "c": next}
	for name, c := range map[string]struct {
		leads         bool
		other         int64 // the version that the other voter knows
		regions       map[string]int64
		raised, newer int64
		waitsFor      []string
	}{
		"a quorum of regions knows it": {leads: true, other: next, regions: quorum, raised: next},
		"this node does not lead":      {other: next, regions: quorum},
		"a voter does not know it":     {leads: true, other: now, regions: quorum, waitsFor: []string{"node a-2"}},
		"too few regions know it": {
			leads:    true,
			other:    next,
			regions:  map[string]int64{"b": next, "c": now},
			waitsFor: []string{"region c", "region d"},
		},
		"a voter knows a newer one": {other: next + 1, newer: next + 1},
	} {
		r := &fakeVersionRaft{self: p2p.PeerID(voters[0].NodeKey), other: p2p.PeerID(voters[1].NodeKey), isLeader: c.leads}
		v := &Versions{
			Self:     r.self,
			Region:   "a",
			Known:    next,
			State:    a.Machine,
			Raft:     func() VersionRaft { return r },
			Document: a.Document,
			Regions:  func() map[string]int64 { return c.regions },
			Name:     func(peer.ID) string { return "a-2" },
			Logger:   slog.New(slog.DiscardHandler),
		}

		v.Observe(r.other, &NodeStatus{StateVersion: c.other})
		v.Poll()
		if s, err := v.Status(); err != nil || r.raised != c.raised || s.Newer != c.newer || !slices.Equal(s.WaitsFor, c.waitsFor) {
			t.Errorf("%s: activated %d, status %+v, %v; want %+v", name, r.raised, s, err, c)
		}
		if got, want := v.RegionVersion(), min(next, c.other); got != want {
			t.Errorf("%s: the region knows version %d, want %d", name, got, want)
		}
	}
}
