package setup

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
)

func TestInDefaultHome(t *testing.T) {
	address := "/ip4/127.0.0.1/tcp/1/p2p/" + p2p.PeerID(fsmtest.Key("peer").Public()).String()
	for _, running := range []int{0, 1, homesMax - 1, homesMax} {
		tried := map[string]bool{}
		err := InDefaultDataDir("root", JoinConfig{Addresses: []string{address}}, func(dir string) error {
			if tried[dir] = true; len(tried) <= running {
				return datadir.ErrInUse
			}
			return nil
		})
		if (err != nil) != (running == homesMax) || len(tried) != min(running+1, homesMax) {
			t.Errorf("beside %d running nodes, %d homes were tried: %v", running, len(tried), err)
		}
	}
}

func TestAFolderWithOtherFilesIsLeftAlone(t *testing.T) {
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
