package regioncmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/recovery"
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

func TestShowRecovered_AdvisesBackupAfterRepairFromSnapshot(t *testing.T) {
	t.Setenv("BIZRA_HOME", t.TempDir())
	for backup, want := range map[string]bool{"": true, "/backup/eu": false} {
		var out strings.Builder
		cmd := newCmdRecover()
		cmd.SetOut(&out)

		opts := &recoverOptions{backup: backup}
		check.NoError(t, opts.showRecovered(cmd, &recovery.Report{StateDamage: "a bad table", First: 256}))
		if got := strings.Contains(out.String(), "bizra ledger backup"); got != want {
			t.Errorf("with the backup %q, the output advises a backup: %t, want %t\n%s", backup, got, want, &out)
		}
	}
}
