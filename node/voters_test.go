package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// TestAnAddedVoterThatRestartsHearsItsRegion: a new voter restarts before Raft has sent it anything. The federation
// document has only the bootstrap voters. They may all be gone, or none of them may lead.
func TestAnAddedVoterThatRestartsHearsItsRegion(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 1)
	dir := fed.DataDir(t, "a", 0)
	leader := p2p.PeerID(fsmtest.Key("a leader that is no bootstrap voter").Public())
	identity, err := json.Marshal(datadir.Identity{Version: 1, Name: "a-2", Region: "a", Role: datadir.RoleReadReplica})
	if err != nil {
		t.Fatal(err)
	}

	// The same files as after becomeVoter: region.StartAsAdded writes the file first, and then creates the folder.
	for _, step := range []func() error{
		func() error { return os.Remove(filepath.Join(dir, datadir.FileBootstrap)) },
		func() error { return os.Remove(filepath.Join(dir, datadir.FileNodeKey)) },
		func() error { return fsmtest.Key("added").Save(filepath.Join(dir, datadir.FileNodeKey)) },
		func() error { return os.WriteFile(filepath.Join(dir, datadir.FileNode), identity, 0o600) },
		func() error {
			return os.WriteFile(filepath.Join(dir, "added"), []byte(`{"senders":["`+leader.String()+`"]}`), 0o600)
		},
		func() error { return os.Mkdir(filepath.Join(dir, datadir.DirRaft), 0o700) },
	} {
		if err := step(); err != nil {
			t.Fatal(err)
		}
	}

	n := startNode(t, dir)
	defer closeNode(t, n)

	if !check.Within(check.Patience, func() bool {
		err = n.access.Allow(leader, p2p.ProtocolRaft)
		return err == nil || n.Failure() != nil
	}) || n.Failure() != nil {
		t.Errorf("who is to send it the log is turned away: %v, %v", err, n.Failure())
	}
}

// TestARestartedVoterTellsOfItsOwnCertificate: all voters of an idle region were restarted. A member that joins
// afterward can only get the newest certificate from them.
func TestARestartedVoterTellsOfItsOwnCertificate(t *testing.T) {
	check.E2E(t)

	dir, _ := newHome(t)
	told := func(n *Node) bool {
		return check.Within(check.Patience, func() bool { return n.certificates.cache.Size(n.dataDir.Identity.Region) > 0 })
	}
	n := startNode(t, dir)
	awaitReady(t, n)
	if !told(n) {
		t.Fatal("nothing is attested: the test does not test")
	}

	size := n.state.certifiedSize()
	closeNode(t, n)
	n = startNode(t, dir)
	defer closeNode(t, n)

	awaitReady(t, n)
	if !told(n) {
		t.Errorf("it has a certificate of %d entries and, restarted, tells nobody of it", size)
	}
}

// TestANodeIsReadyWhenItIsUpToDate starts a voter and a member that are far behind. Rolling restarts and autoscalers
// depend on this.
func TestANodeIsReadyWhenItIsUpToDate(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	fed := fsmtest.New(1, 3)
	var nodes []*Node
	for i := range 3 {
		var join []string
		if i > 0 {
			join = nodes[0].Addresses()
		}
		nodes = append(nodes, startNode(t, fed.DataDir(t, "a", i), join...))
	}

	for _, n := range nodes {
		awaitReady(t, n)
	}

	dir := nodes[2].dataDir.Dir
	closeNode(t, nodes[2])
	operator := fed.Operator("a", time.Now().UnixMilli())
	const batches, batch = 10, 300
	for i := range batches {
		var proofs [][]byte
		for j := range batch {
			id := fmt.Sprintf("agent-%d-%d", i, j)
			proofs = append(proofs, operator.Sign("agent.register", map[string]any{
				"region": "a", "agent_id": id, "agent_type": "PAT", "owner": "x",
				"public_key": federation.Key(fsmtest.Key(id).Public()).String(),
			}, "").Canonical())
		}

		if !check.Within(check.Patience, func() bool { // an election may be under way
			_, err := nodes[0].Submit(t.Context(), proofs)
			return err == nil
		}) {
			t.Fatal("the region takes no proofs")
		}
	}

	nodes[2] = startNode(t, dir)
	nodes = append(nodes, startNode(t, memberHome(t, fed, operator, nodes[0]), nodes[0].Addresses()...))
	defer func() {
		for _, n := range nodes {
			closeNode(t, n)
		}
	}()

	var waits sync.WaitGroup
	for _, n := range nodes[2:] {
		waits.Go(func() {
			if !check.Within(check.Patience, func() bool { return n.NotReady() == "" }) {
				t.Errorf("%s is not ready: %s", n.dataDir.Identity.Name, n.NotReady())
			} else if size := n.ledgerSize(); size <= batches*batch {
				t.Errorf("%s is ready with %d entries, of more than %d", n.dataDir.Identity.Name, size, batches*batch)
			}
		})
	}

	waits.Wait()
}

// memberHome returns the home of a new member of region a.
func memberHome(t *testing.T, fed *fsmtest.Federation, operator *fsmtest.Sender, voter *Node) string {
	t.Helper()
	dir, key := t.TempDir(), fsmtest.Key("member")
	batch := grant.Batch{Add: []grant.Item{{Role: grant.ReadReplica, Key: key.Public()}}}
	proof := operator.Sign(action.AccessGrant, batch.Data(fed.Document, "a"), "")
	check.Eventually(t, check.Patience, "the region admits the member", func() bool {
		decided, err := voter.Submit(t.Context(), [][]byte{proof.Canonical()})
		if err == nil && !decided[0].Receipt.Accepted() {
			t.Fatalf("the region denies the member: %+v", decided[0])
		}
		return err == nil
	})

	identity, err := json.Marshal(datadir.Identity{Version: 1, Name: "member", Region: "a", Role: datadir.RoleReadReplica})
	err = errors.Join(err, key.Save(filepath.Join(dir, datadir.FileNodeKey)))
	for name, text := range map[string][]byte{
		datadir.FileNode:     identity,
		datadir.FileDocument: fed.Document.Canonical(),
	} {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), text, 0o600))
	}

	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// TestAVoterThatWasRemovedSaysSo: the region no longer sends anything to a removed voter, although the network works.
func TestAVoterThatWasRemovedSaysSo(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	fed := fsmtest.New(1, 3)
	var homes []string
	var nodes []*Node
	for i := range 3 {
		homes = append(homes, fed.DataDir(t, "a", i))
		var join []string
		if i > 0 {
			join = nodes[0].Addresses()
		}
		nodes = append(nodes, startNode(t, homes[i], join...))
	}
	defer func() {
		for _, n := range nodes {
			closeNode(t, n)
		}
	}()
	for _, n := range nodes {
		awaitReady(t, n)
	}
	gone := nodes[2]
	now := time.Now().UnixMilli()
	operator := fed.Operator("a", now)
	submit := func(action string, data map[string]any) {
		t.Helper()
		outcomes, err := nodes[0].Submit(t.Context(), [][]byte{operator.Sign(action, data, "").Canonical()})
		if err != nil || outcomes[0].Reject != nil || !outcomes[0].Receipt.Accepted() {
			t.Fatalf("submit %s: %+v, %v; want it accepted", action, outcomes, err)
		}
	}
	submit("region.voter", map[string]any{
		"region": "a",
		"op":     "remove",
		"node":   federation.Key(gone.dataDir.NodeKey.Public()).String(),
	})
	if !check.Within(check.Patience, func() bool { return len(nodes[0].voter.raft.Load().Configuration().Servers) == 2 }) {
		t.Fatal("it is still in Raft's configuration")
	}
	submit("agent.register", map[string]any{
		"region":     "a",
		"agent_id":   "x",
		"agent_type": "PAT",
		"public_key": federation.Key(fsmtest.Key("x").Public()).String(),
		"owner":      "x",
	})
	if !check.Within(check.Patience, func() bool { return strings.Contains(gone.NotReady(), "removed") }) {
		t.Errorf("it does not say why it hears nothing: %q", gone.NotReady())
	}
	if _, err := gone.reads.CatchUp(t.Context()); !errors.Is(err, voters.ErrRemoved) {
		t.Errorf("a read of it ends with %v", err)
	}

	// A new voter that never joins must be visible, so that an operator can replace it.
	never := federation.Key(fsmtest.Key("never").Public()).String()
	submit("region.voter", map[string]any{"region": "a", "op": "add", "node": never, "name": "a-9"})
	if !check.Within(check.Patience, func() bool {
		s, err := nodes[1].Status()
		return err == nil && slices.ContainsFunc(s.Voters, func(v wire.VoterStatus) bool {
			return v.NodeKey == never && v.Name == "a-9" && v.Suffrage == wire.SuffrageAwaited
		})
	}) {
		t.Error("a voter that never came is not in the status")
	}
}
