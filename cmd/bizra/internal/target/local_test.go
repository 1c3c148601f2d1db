package target

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestExplained_SaysWhatThisUserCanStart(t *testing.T) {
	for name, c := range map[string]struct {
		file            string
		wantUp, wantDev bool
	}{
		"nothing":       {"notes.txt", true, true},
		"bizra dev":     {".bizra-dev/federation.json", false, true},
		"a workstation": {".bizra/service.lock", true, false},
		"a server":      {".bizra/nodes/server/node.json", false, false},
	} {
		t.Run(name, func(t *testing.T) {
			home := t.TempDir()
			t.Setenv("HOME", home)
			for _, variable := range []string{"BIZRA_HOME", "BIZRA_INVITATION", NodeEnv, ContextEnv} {
				t.Setenv(variable, "")
				check.NoError(t, os.Unsetenv(variable))
			}
			file := filepath.Join(home, c.file)
			check.NoError(t, os.MkdirAll(filepath.Dir(file), 0o700))
			check.NoError(t, os.WriteFile(file, []byte("{}"), 0o600))

			got := new(Options).explainUnreachable(&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}).Error()
			if strings.Contains(got, "`bizra up`") != c.wantUp || strings.Contains(got, "`bizra dev`") != c.wantDev {
				t.Errorf("got %q, want advice on `bizra up`: %v, on `bizra dev`: %v", got, c.wantUp, c.wantDev)
			}
		})
	}
}
