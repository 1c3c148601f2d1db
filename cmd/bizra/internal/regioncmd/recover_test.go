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

func TestListNextSteps_FitsMachineAndAdvisesBackup(t *testing.T) {
	home := t.TempDir()
	t.Setenv("BIZRA_HOME", home)
	own := filepath.Join(home, "region")
	check.NoError(t, os.Mkdir(own, 0o700))

	const backUp = "bizra ledger backup --out DIR"
	for _, c := range []struct {
		dataDir, key string
		want         []string
	}{
		{own, "", []string{"bizra up", backUp}},
		{own, "k", []string{"bizra up", "bizra region reopen --operator-key " + home + "/approver.key", backUp}},
		{home, "k", []string{"bizra node", "bizra region reopen", backUp, "bizra invite voter --uses 2"}},
	} {
		opts := &recoverOptions{dataDir: c.dataDir}
		opts.OperatorKey = c.key

		var commands []string
		for _, step := range opts.listNextSteps(newCmdRecover(), recovered{Report: &recovery.Report{}}) {
			_, command, _ := strings.Cut(step, ":  ")
			commands = append(commands, strings.ReplaceAll(command, "\u00a0", " "))
		}
		check.Equal(t, commands, c.want)
	}
}

func TestDescribeRecovery_WarnsOfLossUnlessComplete(t *testing.T) {
	for _, isComplete := range []bool{false, true} {
		var out strings.Builder
		check.NoError(t, describeRecovery(&out, &recovery.Report{Complete: isComplete}))
		check.Equal(t, strings.Contains(out.String(), "anything the region acknowledged"), !isComplete)
	}
}
