package node

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/test/kit/testregion"
)

// followedRegion is a region and the state of one read replica, whose peer refreshes are counted.
type followedRegion struct {
	*testregion.Region
	t         *testing.T
	operator  *fsmtest.Sender
	node      *Node
	replica   sharedReadReplica
	refreshes atomic.Int64
}

func newFollowedRegion(t *testing.T) *followedRegion {
	t.Helper()
	fed := fsmtest.New(1, 3, fsmtest.OpenRegistration)
	r := &followedRegion{Region: testregion.New(t, fed, "a"), t: t, node: &Node{feed: follow.NewFeed(0)}}
	r.operator = fed.Operator("a", r.Now)

	opened, err := OpenReadReplicaState(store.NewMemory(), fsm.Config{Region: "a", Own: fed.Document})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = opened.Close() })

	// The node has no data directory in which it could adopt the first document.
	r.applyNewEntries(opened)
	shared := &sharedMachine{machine: opened, owner: &state{node: r.node}, reportedDocument: opened.ActiveDocument()}
	r.replica = sharedReadReplica{opened, shared}

	r.node.peers.refreshTask.Start(time.Hour, func() time.Duration {
		r.node.peers.lastRefresh.Store(time.Now().UnixNano())
		r.refreshes.Add(1)
		return time.Hour
	})
	t.Cleanup(r.node.peers.refreshTask.Stop)
	return r
}

// applyNewEntries does what a follower does with a frame.
func (r *followedRegion) applyNewEntries(replica follow.Replica) {
	r.t.Helper()
	entries, err := r.View().Ledger().Entries(replica.Size(), r.Machine.Size(), 1<<20)
	if err != nil {
		r.t.Fatal(err)
	}

	parsed, _, err := follow.ParseEntries(entries, false)
	if err != nil {
		r.t.Fatal(err)
	}
	if err := replica.ApplyParsed(parsed, entries); err != nil {
		r.t.Fatal(err)
	}

	r.node.onLedgerAdvanced(replica.Size(), false)
	synctest.Wait()
}

// commit makes the region accept a proof, and the read replica apply it.
func (r *followedRegion) commit(sender *fsmtest.Sender, name string, data map[string]any) {
	r.t.Helper()
	r.Accept(sender.Sign(name, data, ""))
	r.applyNewEntries(r.replica)
}

func (r *followedRegion) expectRefreshes(after string, want int64) {
	r.t.Helper()
	synctest.Wait()
	if got := r.refreshes.Swap(0); got != want {
		r.t.Errorf("%d peer refreshes after %s, want %d", got, after, want)
	}
}

func TestReadReplica_RefreshesPeersOnlyAfterChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFollowedRegion(t)
		doc := r.Document()

		agent := r.Fed.Agent("alice", r.Now)
		for _, session := range []string{"s1", "s2", "s3", "s4"} {
			r.commit(agent, action.SessionOpen, map[string]any{"region": "a", "session": session})
			<-time.After(2 * peerRefreshInterval)
		}
		r.expectRefreshes("ordinary entries", 0)

		voter := federation.Key(r.Fed.Nodes["a"][2].Public())
		r.commit(r.operator, action.RegionVoter, map[string]any{"region": "a", "op": "remove", "node": voter.String()})
		r.expectRefreshes("the removal of a voter without a grant", 1)
		<-time.After(peerRefreshInterval)

		invite := func(name string) grant.Ref {
			invitation := grant.Invite{Name: name, Role: grant.ReadReplica, Key: fsmtest.Key(name).Public()}
			r.commit(r.operator, action.AccessInvite, invitation.Data(doc, "a"))
			return grant.Ref{Name: name, Key: invitation.Key}
		}

		first := invite("first")
		r.expectRefreshes("a new grant", 1)

		invite("second")
		invite("third")
		<-time.After(peerRefreshInterval)
		r.expectRefreshes("two more grants within the interval", 1)
		<-time.After(peerRefreshInterval)

		r.commit(r.operator, action.AccessRevoke, grant.RevokeData(doc, "a", first))
		r.expectRefreshes("a revocation", 1)
	})
}

func TestState_LosesEntriesIfIncomingIsPruned(t *testing.T) {
	old := testregion.NewShortHistory(t, "a")
	for incomingFirst, want := range map[int64]bool{0: false, ledger.TileWidth: true} {
		s := &state{node: &Node{cfg: Config{Keep: 30}}}
		s.incomingFirstIndex.Store(incomingFirst)
		if got, err := s.losesEntries(old.Machine); err != nil || got != want {
			t.Errorf("with a snapshot from entry %d on: got %v, %v; want %v", incomingFirst, got, err, want)
		}
	}
}
