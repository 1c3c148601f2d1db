package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// A node that is stopped while it starts must leave nothing running and its data directory intact.
func TestClose_WhileStarting(t *testing.T) {
	check.E2E(t)

	dir, _ := newVoterDataDir(t)
	for round := range 12 {
		n, err := Start(t.Context(), Config{DataDir: dir, Listen: []string{"/ip4/127.0.0.1/tcp/0"}})
		if err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		if round%3 > 0 { // stop it a little later each time
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(round)*3*time.Millisecond)
			select {
			case <-ctx.Done():
			case <-n.Failed():
			}
			cancel()
		}

		if err := n.Close(); err != nil {
			t.Fatalf("round %d: close: %v", round, err)
		}
		if err := n.Failure(); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
	}

	n, err := Start(t.Context(), Config{DataDir: dir, Listen: []string{"/ip4/127.0.0.1/tcp/0"}})
	if err != nil {
		t.Fatal(err)
	}

	awaitReady(t, n)
	prefix, err := n.reads.CatchUp(t.Context())
	if err != nil || prefix.Total < 1 || n.ledgerSize() < prefix.Total {
		t.Errorf("a read as of now sees %d entries, the ledger has %d: %v", prefix.Total, n.ledgerSize(), err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestStart_RejectsWrongPinAndResourcesInUse(t *testing.T) {
	check.E2E(t)

	dir, fed := newVoterDataDir(t)
	if _, err := Start(t.Context(), Config{DataDir: dir, Pin: &[32]byte{1}}); err == nil || !strings.Contains(err.Error(), "a different federation") {
		t.Errorf("a document that is not the pinned one: %v", err)
	}

	pin := fed.Document.Digest()
	n, err := Start(t.Context(), Config{DataDir: dir, Pin: &pin, HTTP: "127.0.0.1:0", API: api.Config{Open: true}})
	if err != nil {
		t.Fatal(err)
	}

	other, _ := newVoterDataDir(t)
	if _, err := Start(t.Context(), Config{DataDir: other, HTTP: n.http.listener.Addr().String()}); err == nil || !strings.Contains(err.Error(), "--http") {
		t.Errorf("an address that is taken: %v", err)
	}
	if _, err := Start(t.Context(), Config{DataDir: dir}); !errors.Is(err, datadir.ErrInUse) {
		t.Errorf("a data directory whose node runs: %v", err)
	}
	if err := n.Close(); err != nil {
		t.Error(err)
	}
}

// TestNotReady_UntilCaughtUp starts a voter and a read replica that are far behind. Rolling restarts and autoscalers
// depend on this.
func TestNotReady_UntilCaughtUp(t *testing.T) {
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
	const batches = 10
	batch := check.ByTier(30, 300)
	for i := range batches {
		operator.NowMillis = time.Now().UnixMilli() // on a slow machine, all batches take longer than a proof is valid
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
	nodes = append(nodes, startNode(t, admitReadReplica(t, fed, operator, nodes[0]), nodes[0].Addresses()...))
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
			} else if size := n.ledgerSize(); size <= int64(batches*batch) {
				t.Errorf("%s is ready with %d entries, of more than %d", n.dataDir.Identity.Name, size, batches*batch)
			}
		})
	}

	waits.Wait()
}

// TestNotReady_NamesMissingBootstrapVoters: the message has the address of a bootstrap voter that is down, or says that
// there is none.
func TestNotReady_NamesMissingBootstrapVoters(t *testing.T) {
	check.E2E(t)

	const deadAddress = "/ip4/127.0.0.1/tcp/1"
	fed := fsmtest.New(1, 3, func(d *federation.Document) { d.Regions[0].Voters[1].Addresses = []string{deadAddress} })
	n, err := Start(t.Context(), Config{DataDir: fed.DataDir(t, "a", 0), Listen: []string{"/ip4/127.0.0.1/tcp/0"}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}()

	namesBoth := func() bool {
		reason := n.NotReady()
		return strings.Contains(reason, "waiting for a-2 ("+deadAddress+": ") && strings.Contains(reason, "refused), a-3 (no known address")
	}
	if !check.Within(check.Patience, namesBoth) {
		t.Errorf("it says: %s", n.NotReady())
	}
}

func TestStart_RejectsInvalidConfig(t *testing.T) {
	check.E2E(t)

	dir, _ := newVoterDataDir(t)
	for says, cfg := range map[string]Config{
		"DataDir is required": {},
		"when Alone is set":   {DataDir: dir, Alone: true, Join: []string{"x"}},
		"nowhere":             {DataDir: dir, Join: []string{"nowhere"}},
		"no-address":          {DataDir: dir, Listen: []string{"no-address"}},
	} {
		if _, err := Start(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("got %v, want an error that says %q", err, says)
		}
	}
	closeNode(t, startNode(t, dir))
}

func TestStart_FetchesMissingDocument(t *testing.T) {
	check.E2E(t)

	dir, fed := newVoterDataDir(t)
	voter := startNode(t, dir)
	defer closeNode(t, voter)
	awaitReady(t, voter)

	dir = admitReadReplica(t, fed, fed.Operator("a", time.Now().UnixMilli()), voter)
	check.NoError(t, os.Remove(filepath.Join(dir, datadir.FileDocument)))
	for says, join := range map[string][]string{"specify a node in the federation": nil, "nowhere": {"nowhere"}} {
		if _, err := Start(t.Context(), Config{DataDir: dir, Join: join}); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("got %v, want an error that says %q", err, says)
		}
	}

	closeNode(t, startNode(t, dir, voter.Addresses()...))
	if saved := check.Must(datadir.Open(dir)).Document; saved == nil || saved.Digest() != fed.Document.Digest() {
		t.Error("the read replica has not saved the voter's document")
	}
}

func TestStart_ServesWithoutUnusableOptionalFiles(t *testing.T) {
	check.E2E(t)

	dir, _ := newVoterDataDir(t)
	for _, name := range []string{datadir.FileCallIndex, datadir.FileSocket, datadir.FileCertificates} {
		check.NoError(t, os.MkdirAll(filepath.Join(dir, name, "content"), 0o700))
	}
	n, err := Start(t.Context(), Config{
		DataDir: dir, HTTP: "127.0.0.1:0", Socket: true, CallIndexPath: filepath.Join(dir, datadir.FileCallIndex),
	})
	check.NoError(t, err)
	defer closeNode(t, n)

	awaitReady(t, n)
	check.Eventually(t, check.Patience, "the node has its vote", n.hasVote)
	if !n.status.IndexFailed.Load() || n.LocalAddress() != n.HTTPAddress() {
		t.Errorf("the local address is %s; want the HTTP address, and a status that reports the index", n.LocalAddress())
	}
}

func TestAwaitReady_NamesReasonWhenContextEnds(t *testing.T) {
	check.E2E(t)

	n := startNode(t, fsmtest.New(1, 3).DataDir(t, "a", 0)) // the other voters never start
	defer closeNode(t, n)

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := AwaitReady(ctx, n); !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "a-1 is not ready: ") {
		t.Errorf("got %v, want an error that names the node", err)
	}
}
