package setup

import (
	"errors"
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
			t.Errorf("beside %d running nodes, %d directories were tried: %v", running, len(tried), err)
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
