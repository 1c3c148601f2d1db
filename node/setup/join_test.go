package setup

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/node/datadir"
)

func TestJoin_RejectsDirectoryWithOtherFiles(t *testing.T) {
	for _, name := range []string{"notes.txt", datadir.FileDocument, datadir.DirRaft} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, name), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
		err := Join(t.Context(), dir, JoinConfig{})
		if files, _ := os.ReadDir(dir); !errors.Is(err, datadir.ErrNotDataDir) || len(files) != 1 {
			t.Errorf("a folder with %s: %v, and it now has %v", name, err, files)
		}
	}
}
