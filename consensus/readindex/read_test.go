package readindex

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/testhosts"
	"github.com/bizra/bizra/test/kit/testregion"
)

// fakeRaft is a voter with a fixed ledger.
type fakeRaft struct {
	state        *fsm.Machine
	self, leader raft.ServerID
}

func (f *fakeRaft) Read(_ context.Context, fn func(region.StateMachine) error) error {
	if f.self != f.leader {
		return region.ErrNotLeader
	}
	return f.ReadStale(fn)
}

func (f *fakeRaft) ReadStale(fn func(region.StateMachine) error) error {
	return fn(&fsm.Stored{Machine: f.state})
}

func (f *fakeRaft) LeaderID() raft.ServerID { return f.leader }

func (*fakeRaft) RequestCertificate(int64) {}

// newLedger returns a state in which each of these agents has opened a session.
func newLedger(t *testing.T, agents ...string) *fsm.Machine {
	t.Helper()
	r := testregion.New(t, fsmtest.New(1, 1, fsmtest.OpenRegistration), "a")
	for _, agent := range agents {
		r.Session(agent, "s-"+agent)
	}
	return r.Machine
}

// newReadReplicaReader returns the reader of a read replica. It knows only one voter, which is not the leader.
func newReadReplicaReader(t *testing.T, own, regionState *fsm.Machine) *Reader {
	t.Helper()
	nodes := testhosts.InMemory(t, 3, 1).Nodes
	for _, n := range nodes[:2] {
		voter := &fakeRaft{state: regionState, self: n.RaftID(), leader: nodes[0].RaftID()}
		srv := Serve(n.Host, n.Access, func() Raft { return voter })
		t.Cleanup(func() { _ = srv.Close() })
	}

	return &Reader{
		Host: nodes[3].Host, State: own, Feed: follow.NewFeed(own.Size()),
		Raft: func() Raft { return nil }, Leader: func() peer.ID { return "" },
		Voters: func() []peer.ID { return []peer.ID{nodes[1].ID()} }, NearestVoter: nodes[1].ID,
		CanCatchUp: func() error { return nil }, Expect: func(int64) {}, OnDivergence: func(error) {},
	}
}

func TestReader_DetectsDivergedReadReplica(t *testing.T) {
	for name, c := range map[string]struct {
		agents []string
		want   error
	}{
		"the same ledger":           {[]string{"alice"}, nil},
		"other entries":             {[]string{"carol"}, ErrLedgerDiffers},
		"entries that no voter has": {[]string{"alice", "bob"}, ErrLedgerDiffers},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newReadReplicaReader(t, newLedger(t, c.agents...), newLedger(t, "alice"))
				var reported error
				r.OnDivergence = func(err error) { reported = err }
				v, err := r.View(t.Context())
				if err == nil {
					err = v.Close()
				}
				if !errors.Is(err, c.want) || !errors.Is(reported, c.want) {
					t.Errorf("View returned %v and reported %v, want %v for both", err, reported, c.want)
				}
			})
		})
	}
}

func TestReader_LeaderRefusesShorterState(t *testing.T) {
	regionState := newLedger(t, "alice", "bob")
	for own, want := range map[*fsm.Machine]error{regionState: nil, newLedger(t, "alice"): fsm.ErrNoState} {
		r := &Reader{
			State: own, Feed: follow.NewFeed(regionState.Size()), Raft: func() Raft { return &fakeRaft{state: regionState} },
			CanCatchUp: func() error { return nil }, Expect: func(int64) {},
		}
		v, err := r.View(t.Context())
		if err == nil {
			err = v.Close()
		}
		if !errors.Is(err, want) {
			t.Errorf("with %d of %d entries, View returned %v, want %v", own.Size(), regionState.Size(), err, want)
		}
	}
}

func TestReader_FailsWhileReadReplicaLags(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		regionState := newLedger(t, "alice", "bob")
		r := newReadReplicaReader(t, newLedger(t, "alice"), regionState)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var expected int64
		r.Expect = func(size int64) { expected = size; cancel() }
		if _, err := r.View(ctx); !errors.Is(err, ErrNoLeader) || expected != regionState.Size() {
			t.Errorf("View waited for %d entries and returned %v, want %d entries and ErrNoLeader",
				expected, err, regionState.Size())
		}
	})
}

func TestReader_ReportsPrunedPrefixOnlyAsPruned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		voters := testregion.NewShortHistory(t, "a")
		voters.CertifyNextDay(2)
		old := voters.View()
		voters.PruneAllHashes()

		r := newReadReplicaReader(t, voters.Machine, voters.Machine)
		r.OnDivergence = func(err error) { t.Errorf("reported a difference: %v", err) }
		if err := r.Confirm(t.Context(), old); !errors.Is(err, merkle.ErrPruned) || errors.Is(err, ErrNoLeader) {
			t.Errorf("confirming a ledger that is older than the voters' hashes: %v, want only ErrPruned", err)
		}
	})
}

// FuzzRequest checks that a voter responds only to requests of the known version, and never with more entries than it
// has.
func FuzzRequest(f *testing.F) {
	testhosts.Seed(f, &request{Version: version}, &request{Version: version, Size: 1 << 40, Applied: true}, &request{Version: version, Size: -1}, &request{})
	voter := &fakeRaft{state: testregion.New(f, fsmtest.New(1, 1), "a").Machine}
	f.Fuzz(func(t *testing.T, b []byte) {
		var req request
		if p2p.Unmarshal(b, &req) != nil {
			return
		}
		res, err := handleRequest(t.Context(), voter, &req)
		if (err == nil) != (req.Version == version) || err == nil && (res.Size < 0 || res.Size > res.Total) {
			t.Fatalf("%+v got the answer %+v, %v", req, res, err)
		}
	})
}
