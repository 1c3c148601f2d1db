package e2e

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/bizra/bizra/test/kit/workload"
)

// wrapperScript returns a script that starts bizra through a line of shell, in which "$BIZRA" "$@" is the command.
func wrapperScript(t *testing.T, line string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "bizra")
	script := fmt.Sprintf("#!/bin/bash\nBIZRA='%s'\nif [ \"$1\" != node ]; then exec \"$BIZRA\" \"$@\"; fi\n%s\n",
		builtPrograms(t).bizra, line)
	if err := os.WriteFile(path, []byte(script), 0o700); err != nil { // it must be executable
		t.Fatal(err)
	}
	return path
}

// TestNode_SurvivesBlockedStderr: standard error is a pipe whose reader hangs or has exited. If the node waited for the
// reader, Raft would stop. Without a reader, SIGPIPE could kill the node.
func TestNode_SurvivesBlockedStderr(t *testing.T) {
	t.Parallel()
	for name, reader := range map[string]string{"hangs": "exec sleep 300", "gone": "exec true"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := Bootstrap(t, Options{
				Binary: wrapperScript(t, `exec "$BIZRA" "$@" 2> >(`+reader+` >/dev/null)`),
				Flags:  []string{"--log-level", "debug"},
			})
			var record workload.Record
			agent := r.Agent("agent", &record, r.Voters...)
			stop := startLoad(t, "log", 1, agent)
			awaitAcked(t, &record, 400) // a pipe holds 64 KiB, which the debug messages of fewer proofs exceed
			stop()
			r.Leader().Stop()
			mustAck(t, agent, workload.OpenStep(r.Name, "after"))
		})
	}
}

// TestNode_ReloadsConfigOnSIGHUP sends SIGHUP, as a service manager does. The node must continue, and report a
// mistake until it is corrected.
func TestNode_ReloadsConfigOnSIGHUP(t *testing.T) {
	t.Parallel()
	settings := filepath.Join(t.TempDir(), "node.yaml")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(settings, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	write("min-free: 100\n")
	r := Bootstrap(t, Options{Voters: 1, Flags: []string{"--config", settings}})
	n := r.Voters[0]
	for _, change := range []struct {
		file, log string
		failed    bool
	}{
		{"min-free: 101\n", "restart the node to change min-free", false},
		{"min-fre: 1\n", "failed to reload the configuration: " + settings + ":1:", true},
		{"min-free: 100\n", "reloaded the configuration", false},
	} {
		write(change.file)
		from := len(n.Log())
		if err := syscall.Kill(n.Process().PID(), syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		n.AwaitLog(from, change.log)

		metrics, _ := io.ReadAll(getWithToken(t, n.Ready.HTTP+"/metrics", "").Body)
		if strings.Contains(string(metrics), `bizra_finding{code="reload-failed"`) != change.failed {
			t.Errorf("after the file became %q, the metrics are:\n%s", change.file, metrics)
		}
		for _, command := range []string{"status", "doctor"} {
			out, _, _ := r.Bizra(command, "--node", n.Ready.HTTP)
			if strings.Contains(out, "could not reload its configuration") != change.failed {
				t.Errorf("after the file became %q, %s says:\n%s", change.file, command, out)
			}
		}
	}

	n.Stop()
}
