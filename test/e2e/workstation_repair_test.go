package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/test/kit/check"
)

// runPrintedRepair requires that `bizra up` and `bizra status` name a damaged file, and runs the command of the first.
func (u *user) runPrintedRepair(file string) {
	u.t.Helper()
	_, said, code := u.run("up", "--yes")
	printed := regexp.MustCompile("`bizra (region recover [^`]+)`").FindStringSubmatch(said)
	if code == 0 || printed == nil || !strings.Contains(said, file) {
		u.t.Fatalf("bizra up exits with %d and says %q, want it to name %s and the repair", code, said, file)
	}
	if status := u.mustRun("status"); !strings.Contains(status, file) || !strings.Contains(status, printed[0]) {
		u.t.Errorf("bizra status prints %q, want it to name %s and the repair", status, file)
	}

	u.mustRun(append(strings.Fields(printed[1]), "--yes")...)
}

func TestWorkstation_SurvivesDamagedFiles(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	region := filepath.Join(u.home, ".bizra", "region")
	calls := 0
	startAndRecord := func() {
		u.up()
		calls++
		u.call(fmt.Sprint("c", calls), fmt.Sprint("echo ", calls))
		u.awaitRecorded(u.client(), calls)
	}

	startAndRecord()
	for _, file := range []string{datadir.FileNodeKey, datadir.FileLogKey, datadir.FileCosignKey} {
		u.mustRun("down", "--yes")
		path := filepath.Join(region, file)
		intact := check.Must(os.ReadFile(path))
		damageFile(t, path, damages()["truncate"])

		u.runPrintedRepair(file)
		check.Equal(t, check.Must(datadir.Open(region)).Identity.Name, "local-1")
		if file != datadir.FileNodeKey { // that one is encoded again
			check.Equal(t, check.Must(os.ReadFile(path)), intact)
		}
		startAndRecord()
	}

	// The service replaces this file by itself.
	u.mustRun("down", "--yes")
	check.NoError(t, os.WriteFile(filepath.Join(region, datadir.FileVoters), []byte("{"), 0o600))
	startAndRecord()

	// Only the service finds this damage.
	u.mustRun("down", "--yes")
	manifest := filesByKind(t, region)["state/MANIFEST-N"]
	check.NoError(t, os.Remove(filepath.Join(region, manifest)))
	u.runPrintedRepair("state")
	startAndRecord()
}
