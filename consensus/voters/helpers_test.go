package voters

import (
	"context"
	"crypto/sha256"
	"errors"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testhosts"
)

const startMillis = 1_700_000_000_000

func fakeDigest(number int64, body string) CheckpointDigest {
	return CheckpointDigest{Number: number, Size: 10 * (number + 1), Body: sha256.Sum256([]byte(body))}
}

// sleep waits for d or until the context ends.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// testMachine is a real state machine in memory.
type testMachine struct {
	*fsm.Machine
	index uint64
}

func (m *testMachine) apply(t testing.TB, commands ...[]byte) []fsm.Result {
	t.Helper()
	var cmds []fsm.Command
	for _, c := range commands {
		m.index++
		cmds = append(cmds, fsm.Command{Index: m.index, Term: 1, Data: c})
	}

	results, err := m.Apply(cmds)
	if err != nil {
		t.Fatal(err)
	}
	return results
}

// mustSubmit applies a proof and returns the index of its entry.
func (m *testMachine) mustSubmit(t testing.TB, e *pci.Envelope) int64 {
	t.Helper()
	r := m.apply(t, fsm.EncodeProofs(startMillis, [][]byte{e.Canonical()}))[0].Receipts[0]
	if !r.Accepted() {
		t.Fatalf("refused: %s", r.Message())
	}
	return r.Index
}

func (m *testMachine) read(_ context.Context, fn func(StateView) error) error {
	v, err := m.View()
	if err != nil {
		return err
	}
	return errors.Join(fn(v), v.Close())
}

func newMachine(t testing.TB, fed *fsmtest.Federation) *testMachine {
	t.Helper()
	m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: "a"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	f := &testMachine{Machine: m}
	f.apply(t, fsm.EncodeGenesis(startMillis, fed.Document.Canonical()))
	return f
}

func voterChange(op string, node federation.Key, name string, more ...string) map[string]any {
	data := map[string]any{"region": "a", "op": op, "node": node.String()}
	if name != "" {
		data["name"] = name
	}
	for i := 0; i+1 < len(more); i += 2 {
		data[more[i]] = more[i+1]
	}
	return data
}

func serveStatus(t *testing.T, n *testhosts.Node, cfg StatusConfig) *StatusClient {
	t.Helper()
	cfg.Region, cfg.Wall = "a", time.Now
	cfg.Recoveries, cfg.Acknowledged = func() int64 { return 0 }, func(peer.ID) uint64 { return 0 }
	if cfg.Raft == nil {
		cfg.Raft = func() region.ReplicaStatus { return region.ReplicaStatus{} }
	}

	s, err := ServeStatus(n.Host, n.Access, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return &StatusClient{Host: n.Host, Region: "a", OnStatus: func(peer.ID, *NodeStatus) {}}
}

func keysOf(fed *fsmtest.Federation, region string) func() (RegionKeys, error) {
	return func() (RegionKeys, error) { return RegionKeys{fed.LogKeys[region], fed.Cosign[region]}, nil }
}

// noKeys returns no keys, like the data directory of a node without them.
func noKeys() (RegionKeys, error) { return RegionKeys{}, nil }
