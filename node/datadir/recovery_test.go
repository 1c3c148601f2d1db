package datadir

import (
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

// With the document but without its keys, the recovered region could sign nothing.
func TestSaveDocument_RequiresKeysOfRecovery(t *testing.T) {
	fed := fsmtest.New(1, 1)
	d := check.Must(Open(fed.DataDir(t, "a", 0)))
	log, cosign, err := d.RecoveryKeys(1)
	check.NoError(t, err)
	next := fed.Document.Next()
	next.BeginGeneration("a", log, cosign)

	for _, name := range []string{"region-log-recovery-0.key", "region-log-2.key"} {
		obstruct(t, d.Path(name))
		err := d.SaveDocument(next)
		if err == nil || !strings.Contains(err.Error(), name) || check.Must(Open(d.Dir)).Document.Version != 1 {
			t.Errorf("got %v, want an error about %s and the old document", err, name)
		}
		check.NoError(t, os.RemoveAll(d.Path(name)))
	}

	check.NoError(t, d.SaveDocument(next))
	_, err = d.RegionKeys(next)
	check.NoError(t, err)
}

func TestReadmission_AdvisesRecoveryIfDamaged(t *testing.T) {
	d := &DataDir{Dir: t.TempDir()}
	check.NoError(t, writeFile(d.Dir, FileReadmission, "{"))
	if _, err := d.Readmission(); err == nil || !strings.Contains(err.Error(), "run `bizra region recover --data-dir ") {
		t.Errorf("got %v, want advice", err)
	}
}
