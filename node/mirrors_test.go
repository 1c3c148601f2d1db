package node

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func startNode(t *testing.T, dir string, join ...string) *Node {
	t.Helper()
	n, err := Start(t.Context(), Config{DataDir: dir, Listen: []string{"/ip4/127.0.0.1/tcp/0"}, Join: join})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func closeNode(t *testing.T, n *Node) {
	t.Helper()
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
}

// awaitRegion polls until a node's mirror of another region is as wanted.
func awaitRegion(t *testing.T, n *Node, what string, is func(wire.RegionStatus) bool) wire.RegionStatus {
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

func TestAFederationOfOneRegionMirrorsNothing(t *testing.T) {
	check.E2E(t)

	dir, _ := newHome(t)
	n := startNode(t, dir)
	awaitReady(t, n)
	if n.voter.mirrors.Load() != nil || n.status.Regions() != nil || n.voter.foreignVoters() != nil {
		t.Error("there are mirrors of no region")
	}
	closeNode(t, n)
	if _, err := os.Stat(filepath.Join(dir, datadir.DirMirrors)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a folder for mirrors: %v", err)
	}
}

// TestAMirrorIsBuiltAnewFromFellows: a region may have replaced all voters in the document. Only its ledger has the new
// ones, and only a mirror of the ledger shows them. Here the bootstrap voters of b are gone, and a voter of a has lost
// its mirror.
func TestAMirrorIsBuiltAnewFromFellows(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	fed := fsmtest.New(2, 3, fsmtest.OpenRegistration)
	var nodes []*Node
	var homes, join []string
	for _, region := range []string{"b", "a"} {
		for i := range 3 {
			homes = append(homes, fed.DataDir(t, region, i))
			nodes = append(nodes, startNode(t, homes[len(homes)-1], join...))
			join = nodes[0].Addresses()
		}
	}

	for _, n := range nodes {
		awaitReady(t, n)
	}

	for _, n := range nodes[3:] {
		awaitRegion(t, n, "a has voted for b's ledger", func(r wire.RegionStatus) bool {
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

	last := startNode(t, homes[5], nodes[3].Addresses()...)
	has := func() (size int64) {
		for _, st := range last.status.Regions() { // none before mirrors are followed
			size = st.Size
		}
		return size
	}
	if !check.Within(check.Patience, func() bool { return has() > 0 }) {
		t.Errorf("the mirror is not there again: %+v", last.status.Regions())
	}

	closeNode(t, last)
	closeNode(t, nodes[4])
	closeNode(t, nodes[3])
}
