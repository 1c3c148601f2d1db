package voters

import (
	"context"
	"log/slog"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/check"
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
			GetStatus: func(context.Context, peer.ID, ...int64) (*NodeStatus, error) {
				return &NodeStatus{Role: "Follower", StateVersion: c.other}, nil
			},
			Regions: func() map[string]int64 { return c.regions },
			Name:    func(peer.ID) string { return "a-2" },
			Logger:  slog.New(slog.DiscardHandler),
		}

		v.Observe(r.other, &NodeStatus{StateVersion: c.other})
		v.Poll(t.Context())
		if s, err := v.Status(); err != nil || r.raised != c.raised || s.Newer != c.newer || !slices.Equal(s.WaitsFor, c.waitsFor) {
			t.Errorf("%s: activated %d, status %+v, %v; want %+v", name, r.raised, s, err, c)
		}
		if got, want := v.RegionVersion(), min(next, c.other); got != want {
			t.Errorf("%s: the region knows version %d, want %d", name, got, want)
		}
	}
}

// In each case, the other voter has reported the next version before.
func TestVersions_FailedVoterBlocksActivation(t *testing.T) {
	const next = fsm.LatestStateVersion + 1
	a := testregion.New(t, fsmtest.New(1, 3), "a")
	voters := a.Document().Regions[0].Voters
	for name, failed := range map[string]*NodeStatus{
		"silent":      nil,
		"starting":    {StateVersion: next},
		"stopping":    {Role: "Shutdown", StateVersion: next},
		"rolled back": {Role: "Follower", StateVersion: next - 1},
	} {
		t.Run(name, func(t *testing.T) {
			r := &fakeVersionRaft{self: p2p.PeerID(voters[0].NodeKey), other: p2p.PeerID(voters[1].NodeKey), isLeader: true}
			response := failed
			v := &Versions{
				Self:     r.self,
				Region:   "a",
				Known:    next,
				State:    a.Machine,
				Raft:     func() VersionRaft { return r },
				Document: a.Document,
				GetStatus: func(context.Context, peer.ID, ...int64) (*NodeStatus, error) {
					if response == nil {
						return nil, context.DeadlineExceeded
					}
					return response, nil
				},
				Regions: func() map[string]int64 { return nil },
				Name:    func(peer.ID) string { return "a-2" },
				Logger:  slog.New(slog.DiscardHandler),
			}
			healthy := &NodeStatus{Role: "Follower", StateVersion: next}
			v.Observe(r.other, healthy)

			v.Poll(t.Context())
			check.Equal(t, r.raised, 0)
			check.Equal(t, check.Must(v.Status()).WaitsFor, []string{"node a-2"})
			if got := v.RegionVersion(); got >= next {
				t.Errorf("the region tells the others that it supports version %d, want an earlier one", got)
			}

			response = healthy
			v.Poll(t.Context())
			check.Equal(t, r.raised, next)
		})
	}
}
