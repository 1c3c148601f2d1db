package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// awaitMirrorStatus polls until the status of a node's only mirror meets a condition.
func awaitMirrorStatus(t *testing.T, n *Node, what string, is func(wire.RegionStatus) bool) wire.RegionStatus {
	t.Helper()
	var last []wire.RegionStatus
	done := func() bool {
		last = n.status.Regions()
		return len(last) == 1 && is(last[0])
	}
	if !check.Within(check.Patience, func() bool { return done() || n.Failure() != nil }) || n.Failure() != nil {
		t.Fatalf("waited in vain until %s: %+v, %v", what, last, n.Failure())
	}
	return last[0]
}

func TestMirrors_NoneInSingleRegionFederation(t *testing.T) {
	check.E2E(t)

	dir, _ := newVoterDataDir(t)
	n := startNode(t, dir)
	awaitReady(t, n)
	if n.voter.mirrors.Load() != nil || n.status.Regions() != nil || n.voter.foreignVoters() != nil {
		t.Error("there are mirrors of no region")
	}
	closeNode(t, n)
	if _, err := os.Stat(filepath.Join(dir, datadir.DirMirrors)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a directory for mirrors: %v", err)
	}
}

// TestMirrors_RebuildFromLocalVoters: a region may have replaced all voters in the document. Only its ledger has the
// new ones, and only a mirror of the ledger shows them. Here the bootstrap voters of b are gone, and a voter of a has
// lost its mirror.
func TestMirrors_RebuildFromLocalVoters(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	fed := fsmtest.New(2, 3, fsmtest.OpenRegistration)
	var nodes []*Node
	var dataDirs, join []string
	for _, region := range []string{"b", "a"} {
		for i := range 3 {
			dataDirs = append(dataDirs, fed.DataDir(t, region, i))
			nodes = append(nodes, startNode(t, dataDirs[len(dataDirs)-1], join...))
			join = nodes[0].Addresses()
		}
	}

	for _, n := range nodes {
		awaitReady(t, n)
	}

	for _, n := range nodes[3:] {
		awaitMirrorStatus(t, n, "a has voted for b's ledger", func(r wire.RegionStatus) bool {
			lock, err := fsm.Query(n.state, func(v *fsm.View) (*attestation.Lock, error) { return v.Attestation().Lock("b") })
			return r.Size > 0 && err == nil && lock.Head.Size > 0
		})
	}

	for _, n := range nodes[:3] {
		closeNode(t, n)
	}

	closeNode(t, nodes[5])
	if err := os.RemoveAll(nodes[5].stores.mirrorDir("b")); err != nil {
		t.Fatal(err)
	}

	last := startNode(t, dataDirs[5], nodes[3].Addresses()...)
	mirrorSize := func() (size int64) {
		for _, st := range last.status.Regions() { // none before mirrors are followed
			size = st.Size
		}
		return size
	}
	if !check.Within(check.Patience, func() bool { return mirrorSize() > 0 }) {
		t.Errorf("the mirror is not there again: %+v", last.status.Regions())
	}

	closeNode(t, last)
	closeNode(t, nodes[4])
	closeNode(t, nodes[3])
}

// Two regions of one voter each mirror each other. After a restart they continue, and they rebuild damaged mirrors.
func TestMirrors_ResumeAfterRestartAndRebuildAfterDamage(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	fed := fsmtest.New(2, 1, fsmtest.OpenRegistration)
	dirA, dirB := fed.DataDir(t, "a", 0), fed.DataDir(t, "b", 0)
	a := startNode(t, dirA)
	defer func() { closeNode(t, a) }()
	b := startNode(t, dirB, a.Addresses()...)
	awaitReady(t, a)
	awaitReady(t, b)
	agent, opened := fed.Agent("alice", 0), 0
	submit := func() int64 {
		t.Helper()
		opened++
		agent.NowMillis = time.Now().UnixMilli()
		proof := agent.Sign("session.open", map[string]any{"region": "a", "session": fmt.Sprint("s", opened)}, "")
		out, err := a.Submit(t.Context(), [][]byte{proof.Canonical()})
		if err != nil || out[0].Receipt.Code != pci.Success {
			t.Fatalf("submit: got %+v, %v, want success", out, err)
		}
		return out[0].Receipt.Index + 1
	}
	hasSize := func(size int64) func(wire.RegionStatus) bool {
		return func(r wire.RegionStatus) bool { return r.Following && r.Size >= size && r.LagEntries == 0 }
	}
	size := submit()
	st := awaitMirrorStatus(t, b, "b has a's entries", hasSize(size))
	if st.Region != "a" || st.Reason != "" || st.Blamed != "" || st.AgeMillis > 10_000 {
		t.Errorf("status: %+v", st)
	}
	awaitMirrorStatus(t, a, "a has b's entries, though b dialed", hasSize(1))
	whole, err := b.Status()
	if err != nil || len(whole.Regions) != 1 {
		t.Fatalf("status of b: got %+v, %v, want one other region", whole, err)
	}

	closeNode(t, b)
	size = submit()
	b = startNode(t, dirB, a.Addresses()...)
	awaitMirrorStatus(t, b, "b has caught up", hasSize(size))
	if st := b.status.Regions()[0]; st.Rebuilt != 0 {
		t.Errorf("a sound mirror was rebuilt: %+v", st)
	}
	closeNode(t, b)
	report, err := recovery.FsckMirror(t.Context(), dirB, "a", t.TempDir(), func(string, int64, int64) {})
	if err != nil || report.Entries != size {
		t.Errorf("fsck of the mirror: %+v, %v", report, err)
	}
	for _, region := range []string{"b", "../state", "zz"} {
		if _, err := recovery.FsckMirror(t.Context(), dirB, region, t.TempDir(), func(string, int64, int64) {}); err == nil {
			t.Errorf("fsck of a mirror of %q", region)
		}
	}

	mirrorDir := filepath.Join(dirB, datadir.MirrorDir(fed.Document, "a"))
	tables, err := filepath.Glob(filepath.Join(mirrorDir, "MANIFEST-*"))
	if err != nil || len(tables) == 0 {
		t.Fatalf("%s holds no store: %v", mirrorDir, err)
	}
	for _, name := range tables {
		if err := os.WriteFile(name, []byte("not what was written here"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	b = startNode(t, dirB, a.Addresses()...)
	if st := awaitMirrorStatus(t, b, "b has rebuilt its mirror of a", hasSize(size)); st.Rebuilt != 1 {
		t.Errorf("a damaged mirror was used: %+v", st)
	}
	b.Prune(t.Context())
	if aside, _ := filepath.Glob(filepath.Join(dirB, datadir.DirSetAside, "a@*")); len(aside) != 1 {
		t.Errorf("the stores %q are set aside, want the damaged mirror", aside)
	}

	// If attestation cannot read a mirror, the mirror is checked and the node continues.
	readErr := b.ReadMirror("a", func(*fsm.View) error { return errors.New("checksum mismatch") })
	size = submit()
	if st := awaitMirrorStatus(t, b, "b follows on", hasSize(size)); readErr != nil || st.Rebuilt != 1 || b.Failure() != nil {
		t.Errorf("after the rebuild: got %v, %v: %+v; want no errors and one rebuild", readErr, b.Failure(), st)
	}
	closeNode(t, b)
}
