package recovery

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/test/kit/check"
)

// A check that has found no ledger must not pass.
func TestStoppedNode_ChecksFailWithoutState(t *testing.T) {
	fed := fsmtest.New(2, 1)
	emptied := fed.DataDir(t, "a", 0)
	check.NoError(t, os.Mkdir(filepath.Join(emptied, datadir.DirState), 0o700))

	for dir, says := range map[string]string{
		t.TempDir():            datadir.ErrNotDataDir.Error(),
		fed.DataDir(t, "a", 0): "there is no state yet",
		emptied:                filepath.Join(emptied, datadir.DirState),
	} {
		_, err := Fsck(t.Context(), dir, t.TempDir(), nil)
		wantError(t, "fsck", err, says)
		_, err = CallAudit{DataDir: dir, Scratch: t.TempDir()}.Run(t.Context())
		wantError(t, "audit", err, says)
	}

	_, err := FsckMirror(t.Context(), t.TempDir(), "b", t.TempDir(), nil)
	check.ErrorIs(t, err, datadir.ErrNotDataDir)
}
