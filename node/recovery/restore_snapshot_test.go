package recovery

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/histories"
)

// The import itself trusts the last document, so the signatures must also lead to it from the first.
func TestImporter_RejectsSnapshotOfForgedHistory(t *testing.T) {
	for _, c := range histories.Table(t) {
		im := importer{
			Backup:  Backup{Dir: backup.Dir(t.TempDir()), Source: c},
			dir:     filepath.Join(t.TempDir(), "store"),
			region:  "a",
			trusted: []*federation.Document{c.Trusted, c.Last},
		}
		im.Progress = func(int64, int64) {}
		info := check.Must(im.Dir.Snapshots().Add(bytes.NewReader(c.Snapshot())))

		err := im.importOne(t.Context(), &info)
		if c.Valid() && err != nil || !c.Valid() && !errors.Is(err, snapshot.ErrUntrusted) {
			t.Errorf("%s: got %v, want it valid: %t", c.Name, err, c.Valid())
		}
		if _, err := os.Stat(im.dir); (err == nil) != c.Valid() {
			t.Errorf("%s: the store: %v, want it to exist: %t", c.Name, err, c.Valid())
		}
	}
}
