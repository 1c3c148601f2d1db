package recovery

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/test/kit/check"
)

// TestFsck_LeavesDataDirUnchanged: operators often run fsck as root. The node could not read files that root creates in
// its data directory.
func TestFsck_LeavesDataDirUnchanged(t *testing.T) {
	check.E2E(t)

	dir := fsmtest.New(1, 1).DataDir(t, "a", 0)
	n, err := node.Start(t.Context(), node.Config{DataDir: dir})
	if err != nil {
		t.Fatal(err)
	}
	if !check.Within(check.Patience, func() bool { return n.NotReady() == "" }) {
		t.Errorf("not ready: %s", n.NotReady())
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}

	before := fileDigests(t, dir)
	report, err := Fsck(t.Context(), dir, t.TempDir(), func(string, int64, int64) {})
	if err != nil || report.Entries == 0 {
		t.Fatalf("%d entries were checked: %v", report.Entries, err)
	}
	if after := fileDigests(t, dir); !maps.Equal(before, after) {
		t.Errorf("before it the data directory held\n%v\nand now\n%v", before, after)
	}
}

// fileDigests returns the contents of each file in a directory.
func fileDigests(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	if err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := os.ReadFile(path)
		files[path] = fmt.Sprintf("%d bytes, %x", len(text), sha256.Sum256(text))
		return err
	}); err != nil {
		t.Fatal(err)
	}

	return files
}

// A read replica that never joined has no document that could name another region.
func TestFsckMirror_AdvisesJoinWithoutDocument(t *testing.T) {
	check.E2E(t)

	dir := newUnjoinedDataDir(t)
	_, err := FsckMirror(t.Context(), dir, "b", t.TempDir(), func(string, int64, int64) {})
	if err == nil || !strings.Contains(err.Error(), "--join") {
		t.Errorf("got %v, want an error that says how to join", err)
	}
}
