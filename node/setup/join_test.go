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

func TestInDefaultDataDir_SkipsDirectoriesInUse(t *testing.T) {
	address := "/ip4/127.0.0.1/tcp/1/p2p/" + p2p.PeerID(fsmtest.Key("peer").Public()).String()
	for _, running := range []int{0, 1, localDirsMax - 1, localDirsMax} {
		tried := map[string]bool{}
		err := InDefaultDataDir(t.Context(), "root", JoinConfig{Addresses: []string{address}}, func(dir string) error {
			if tried[dir] = true; len(tried) <= running {
				return datadir.ErrInUse
			}
			return nil
		})
		if (err != nil) != (running == localDirsMax) || len(tried) != min(running+1, localDirsMax) {
			t.Errorf("beside %d running nodes, %d homes were tried: %v", running, len(tried), err)
		}
	}
}

// The directory must not depend on the address, or a node would become a stranger when its region moves.
func TestInDefaultDataDir_UsesOneDirectoryForRemoteRegion(t *testing.T) {
	for _, place := range []string{"/ip4/192.0.2.1/tcp/1", "/dns4/eu.example.org/tcp/4420"} {
		cfg := JoinConfig{Addresses: []string{place + "/p2p/" + p2p.PeerID(fsmtest.Key(place).Public()).String()}}
		var tried []string
		err := InDefaultDataDir(t.Context(), "root", cfg, func(dir string) error {
			tried = append(tried, dir)
			return datadir.ErrInUse
		})
		if !errors.Is(err, datadir.ErrInUse) || len(tried) != 1 || tried[0] != datadir.Default("root") {
			t.Errorf("for %s, the directories %q were tried: %v", place, tried, err)
		}
	}
}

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
