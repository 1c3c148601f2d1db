package datadir

import (
	"io/fs"
	"os"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCopyKeys_KeepsCopyOfDamagedKey(t *testing.T) {
	for _, name := range []string{FileNodeKey, FileLogKey, FileCosignKey} {
		d := check.Must(Open(fsmtest.New(1, 1).DataDir(t, "a", 0)))
		intact := check.Must(os.ReadFile(d.Path(name)))
		check.NoError(t, CopyKeys(d.Dir), os.Truncate(d.Path(name), 30))

		if err := CopyKeys(d.Dir); !IsDamaged(err) {
			t.Errorf("with a damaged %s: %v, want an error that reports damage", name, err)
		}
		check.Equal(t, check.Must(os.ReadFile(d.Path(keyCopyName(name)))), intact)
		check.Equal(t, check.Must(os.Stat(d.Path(keyCopyName(name)))).Mode(), 0o600)
	}
}

func TestCopyKeys_FollowsRotation(t *testing.T) {
	d := check.Must(Open(fsmtest.New(1, 1).DataDir(t, "a", 0)))
	check.NoError(t, CopyKeys(d.Dir))

	log, cosign, err := d.RecoveryKeys(1)
	next := d.Document.Next()
	next.BeginGeneration("a", log, cosign)
	check.NoError(t, err, d.SaveDocument(next))

	copies := check.Must(fs.Glob(os.DirFS(d.Path(DirKeyCopies)), "*"))
	check.Equal(t, copies, []string{"node.key", "region-cosign-2.key", "region-log-2.key"})

	check.NoError(t, os.Truncate(d.Path("region-log-2.key"), 30))
	damaged, ok := d.FindRestorableKeys(next)
	check.Equal(t, ok, true)
	check.Equal(t, damaged, []string{"region-log-2.key"})
}
