package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// Two regions of one voter each mirror each other. After a restart they continue, and they rebuild damaged mirrors.
func TestVotersMirrorTheOtherRegions(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	fed := fsmtest.New(2, 1, fsmtest.OpenRegistration)
	homeA, homeB := fed.DataDir(t, "a", 0), fed.DataDir(t, "b", 0)
	a := startNode(t, homeA)
	defer func() { closeNode(t, a) }()
	b := startNode(t, homeB, a.Addresses()...)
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
	has := func(size int64) func(wire.RegionStatus) bool {
		return func(r wire.RegionStatus) bool { return r.Following && r.Size >= size && r.LagEntries == 0 }
	}
	size := submit()
	st := awaitRegion(t, b, "b has a's entries", has(size))
	if st.Region != "a" || st.Reason != "" || st.Blamed != "" || st.AgeMillis > 10_000 {
		t.Errorf("status: %+v", st)
	}
	awaitRegion(t, a, "a has b's entries, though b dialed", has(1))
	whole, err := b.Status()
	if err != nil || len(whole.Regions) != 1 {
		t.Fatalf("status of b: got %+v, %v, want one other region", whole, err)
	}

	closeNode(t, b)
	size = submit()
	b = startNode(t, homeB, a.Addresses()...)
	awaitRegion(t, b, "b has caught up", has(size))
	if st := b.status.Regions()[0]; st.Rebuilt != 0 {
		t.Errorf("a sound mirror was begun anew: %+v", st)
	}
	closeNode(t, b)
	report, err := recovery.FsckMirror(t.Context(), homeB, "a", t.TempDir(), func(string, int64, int64) {})
	if err != nil || report.Entries != size {
		t.Errorf("fsck of the mirror: %+v, %v", report, err)
	}
	for _, region := range []string{"b", "../state", "zz"} {
		if _, err := recovery.FsckMirror(t.Context(), homeB, region, t.TempDir(), func(string, int64, int64) {}); err == nil {
			t.Errorf("fsck of a mirror of %q", region)
		}
	}

	folder := filepath.Join(homeB, datadir.MirrorDir(fed.Document, "a"))
	tables, err := filepath.Glob(filepath.Join(folder, "MANIFEST-*"))
	if err != nil || len(tables) == 0 {
		t.Fatalf("%s holds no store: %v", folder, err)
	}
	for _, name := range tables {
		if err := os.WriteFile(name, []byte("not what was written here"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	b = startNode(t, homeB, a.Addresses()...)
	if st := awaitRegion(t, b, "b has copied a anew", has(size)); st.Rebuilt != 1 {
		t.Errorf("a damaged mirror was used: %+v", st)
	}
	b.Prune(t.Context())
	if aside, _ := filepath.Glob(filepath.Join(homeB, datadir.DirSetAside, "a@*")); len(aside) != 1 {
		t.Errorf("the stores %q are set aside, want the damaged mirror", aside)
	}

	// If attestation cannot read a mirror, the mirror is checked and the node continues.
	reading := b.ReadMirror("a", func(*fsm.View) error { return errors.New("checksum mismatch") })
	size = submit()
	if st := awaitRegion(t, b, "b follows on", has(size)); reading != nil || st.Rebuilt != 1 || b.Failure() != nil {
		t.Errorf("after the rebuild: got %v, %v: %+v; want no errors and one rebuild", reading, b.Failure(), st)
	}
	closeNode(t, b)
}
