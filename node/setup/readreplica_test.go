package setup

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/test/kit/check"
)

func TestNewReadReplica_RefusesStrangerAndUsedDirectory(t *testing.T) {
	w := &world{t: t}
	fed := fsmtest.New(1, 1)
	operator := fed.Operators["a"].Public()
	w.wantError("a stranger", NewReadReplica(fed.Document, fsmtest.Key("x").Public(), t.TempDir()), "is not an operator")

	voter := fed.DataDir(t, "a", 0)
	w.wantError("a voter's directory", NewReadReplica(fed.Document, operator, voter), "already a node's data directory")
	if !check.Must(datadir.Open(voter)).Votes() {
		t.Error("the voter has become a read replica")
	}

	used := t.TempDir()
	check.NoError(t, os.WriteFile(filepath.Join(used, "notes.txt"), nil, fileMode))
	check.ErrorIs(t, NewReadReplica(fed.Document, operator, used), datadir.ErrNotDataDir)
}
