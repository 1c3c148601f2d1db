package node

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// TestVoter_AddedAcceptsLeaderAfterRestart: a new voter restarts before Raft has sent it anything. The federation
// document has only the bootstrap voters. They may all be gone, or none of them may lead.
func TestVoter_AddedAcceptsLeaderAfterRestart(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 1)
	dir := fed.DataDir(t, "a", 0)
	leader := p2p.PeerID(fsmtest.Key("a leader that is no bootstrap voter").Public())
	identity, err := json.Marshal(datadir.Identity{Version: datadir.FormatVersion, Name: "a-2", Region: "a", Role: datadir.RoleReadReplica})
	if err != nil {
		t.Fatal(err)
	}

	// The same files as after becomeVoter: region.StartAsAdded writes the file first, and then creates the directory.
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

// TestVoter_ReportsOwnRemoval: the region no longer sends anything to a removed voter, although the network works.
func TestVoter_ReportsOwnRemoval(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	fed := fsmtest.New(1, 3)
	var dataDirs []string
	var nodes []*Node
	for i := range 3 {
		dataDirs = append(dataDirs, fed.DataDir(t, "a", i))
		var join []string
		if i > 0 {
			join = nodes[0].Addresses()
		}
		nodes = append(nodes, startNode(t, dataDirs[i], join...))
	}
	defer func() {
		for _, n := range nodes {
			closeNode(t, n)
		}
	}()
	for _, n := range nodes {
		awaitReady(t, n)
	}
	removed := nodes[2]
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
		"node":   federation.Key(removed.dataDir.NodeKey.Public()).String(),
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
	if !check.Within(check.Patience, func() bool { return strings.Contains(removed.NotReady(), "removed") }) {
		t.Errorf("it does not say why it hears nothing: %q", removed.NotReady())
	}
	if _, err := removed.reads.CatchUp(t.Context()); !errors.Is(err, voters.ErrRemoved) {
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
