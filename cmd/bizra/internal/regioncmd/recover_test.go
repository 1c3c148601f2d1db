package regioncmd

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/test/kit/check"
)

func TestFindDataDir_PrefersOwnNodeThenPackagedService(t *testing.T) {
	home := t.TempDir()
	t.Setenv("BIZRA_HOME", home)
	own := filepath.Join(home, "nodes", "server")
	config := filepath.Join(t.TempDir(), "node.yaml")
	check.Equal(t, check.Must(findDataDir(config)), own)

	check.NoError(t, os.WriteFile(config, []byte("data-dir: /srv/bizra/\n"), 0o600))
	check.Equal(t, check.Must(findDataDir(config)), "/srv/bizra")

	check.NoError(t, os.MkdirAll(own, 0o700), os.WriteFile(filepath.Join(own, datadir.FileNode), nil, 0o600))
	check.Equal(t, check.Must(findDataDir(config)), own)
}
