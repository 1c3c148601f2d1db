package sim

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

func (w *testbed) wantStopsAsRemoved(t *testing.T, n *world.Node) {
	t.Helper()
	w.waitFor(t, 2*time.Minute, n.Name()+" to stop", func() bool {
		return errors.Is(n.Running().Failure(), node.ErrRemoved)
	})
	check.NoError(t, n.Stop())
}

func TestRemovedNode_Stops(t *testing.T) {
	t.Parallel()
	withTestbed(t, oneRegionWithReadReplica, func(t *testing.T, w *testbed) {
		voter, replica := w.Nodes("a")[2], w.Nodes("a")[3]
		ref := grant.Ref{Name: replica.Name(), Key: replica.Key.Public()}
		w.submitAsOperator(t, action.AccessRevoke, grant.RevokeData(w.Fed.Document, "a", ref))
		w.wantStopsAsRemoved(t, replica)

		// This voter is down during its removal, so its own disk still lists it.
		check.NoError(t, voter.Stop())
		w.sleepAndAudit(t, 10*time.Second)
		check.NoError(t, world.Refusal(w.Leader("a").Submit(t.Context(), w.voterProof(action.VoterRemove, voter, voter.Key))))
		w.sleepAndAudit(t, 10*time.Second)
		check.NoError(t, voter.Start(t.Context()))
		w.wantStopsAsRemoved(t, voter)

		leader := w.Leader("a")
		check.NoError(t, world.Refusal(leader.Submit(t.Context(), w.voterProof(action.VoterRemove, leader, leader.Key))))
		w.wantStopsAsRemoved(t, leader)
	})
}

// A new voter has the region's keys before any Raft configuration on its disk lists it.
func TestRemovedNode_StopsIfItNeverCaughtUp(t *testing.T) {
	t.Parallel()
	withTestbed(t, oneRegionWithReadReplica, func(t *testing.T, w *testbed) {
		added := w.Nodes("a")[3]
		check.NoError(t, world.Refusal(w.Leader("a").Submit(t.Context(), w.voterProof(action.VoterAdd, added, added.Key))))
		for deadline := time.Now().Add(time.Minute); added.Running().RaftStatus().Role == ""; {
			if now := <-time.After(100 * time.Microsecond); now.After(deadline) {
				t.Fatal("the new voter has not started Raft")
			}
		}
		if servers := added.Running().RaftStatus().Servers; len(servers) > 0 {
			t.Fatalf("the new voter already has the configuration %v: the test tests nothing", servers)
		}

		check.NoError(t, added.Crash())
		check.NoError(t, world.Refusal(w.Leader("a").Submit(t.Context(), w.voterProof(action.VoterRemove, added, added.Key))))
		w.sleepAndAudit(t, time.Minute)
		check.NoError(t, added.Start(t.Context()))
		w.wantStopsAsRemoved(t, added)
	})
}

// The voter cannot verify the history of its removal, because that is signed with keys that it does not know.
func TestRemovedNode_StopsAfterMissedKeyRotation(t *testing.T) {
	t.Parallel()
	withTestbed(t, oneRegionWithReadReplica, func(t *testing.T, w *testbed) {
		voter := w.Nodes("a")[2]
		check.NoError(t, voter.Stop())
		w.sleepAndAudit(t, 10*time.Second)
		check.NoError(t, world.Refusal(w.Leader("a").Submit(t.Context(), w.voterProof(action.VoterRemove, voter, voter.Key))))
		w.rotateKeys(t, "a")
		w.sleepAndAudit(t, time.Minute)

		check.NoError(t, voter.Start(t.Context()))
		w.wantStopsAsRemoved(t, voter)
	})
}

// While one of three voters is down, Raft cannot drop another, and needs its vote in each election.
func TestRemovedNode_RunsWhileRaftNeedsIt(t *testing.T) {
	t.Parallel()
	withTestbed(t, oneRegionWithReadReplica, func(t *testing.T, w *testbed) {
		leader := w.Leader("a")
		others := slices.DeleteFunc(slices.Clone(w.Voters("a")), func(n *world.Node) bool { return n == leader })
		down, removed := others[0], others[1]
		check.NoError(t, down.Stop())
		check.NoError(t, world.Refusal(leader.Submit(t.Context(), w.voterProof(action.VoterRemove, removed, removed.Key))))
		w.sleepAndAudit(t, 10*time.Second)

		for _, n := range []*world.Node{leader, removed} {
			voters := check.Must(n.Running().Status()).Voters
			leaving := slices.DeleteFunc(voters, func(v wire.VoterStatus) bool { return !v.Leaving })
			if len(leaving) != 1 || leaving[0].Name != removed.Name() {
				t.Errorf("the status of %s has the leaving voters %+v, want %s", n.Name(), leaving, removed.Name())
			}
		}

		check.NoError(t, leader.Crash())
		<-time.After(3 * time.Minute)
		check.NoError(t, removed.Running().Failure())

		check.NoError(t, world.StartStopped([]*world.Node{leader, down}))
		w.wantStopsAsRemoved(t, removed)
	})
}

func TestRemovedNode_IgnoresOneVoter(t *testing.T) {
	t.Parallel()
	withTestbed(t, oneRegionWithReadReplica, func(t *testing.T, w *testbed) {
		liar, replica := w.Nodes("a")[0], w.Nodes("a")[3]
		for _, honest := range w.Nodes("a")[1:3] {
			check.NoError(t, honest.Stop())
		}

		// These are the fields of the join protocol for a refusal, and for an access request and its response.
		const refusal, access = 5, 9
		var lies atomic.Int64
		lie := func(_ context.Context, _ peer.ID, request *map[int]any) (*map[int]any, error) {
			if (*request)[access] != nil {
				lies.Add(1)
			}
			return &map[int]any{refusal: "revoked", access: p2p.AccessResponse{Removed: true}}, nil
		}
		anybody := p2p.NewAccess(p2p.AccessConfig{Region: "a"})
		defer p2p.Serve(liar.Host, anybody, p2p.ProtocolJoin, p2p.Limits{}, lie).Close()
		check.NoError(t, liar.Host.Network().ClosePeer(replica.ID))

		w.waitFor(t, 2*time.Minute, "the read replica to ask twice", func() bool { return lies.Load() >= 2 })
		check.NoError(t, replica.Running().Failure())
	})
}
