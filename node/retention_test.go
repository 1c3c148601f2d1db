package node

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/test/kit/check"
)

func TestIsVoter_SurvivesMissingDataDir(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "joined")
	check.NoError(t, os.MkdirAll(filepath.Join(dir, datadir.DirRaft), 0o700))
	n := &Node{dataDir: &datadir.DataDir{Dir: dir}}
	n.voter.raft.Store(new(region.Region))
	if n.isDataDirMissing() {
		t.Error("the data directory exists, but counts as missing")
	}

	check.NoError(t, os.RemoveAll(dir))
	if !n.isVoter() || !n.isDataDirMissing() {
		t.Errorf("after the deletion: votes is %v and dirMissing is %v, want both true", n.isVoter(), n.isDataDirMissing())
	}

	// A file in its place makes every access fail with another error.
	check.NoError(t, os.WriteFile(dir, nil, 0o600))
	if !n.dataDir.Votes() {
		t.Error("a data directory that cannot be read counts as that of a read replica")
	}
}
