package e2e

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/bizra/bizra/test/kit/workload"
)

// wrapped returns a script that starts bizra through a line of shell, in which "$BIZRA" "$@" is the command.
func wrapped(t *testing.T, line string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "bizra")
	script := fmt.Sprintf("#!/bin/bash\nBIZRA='%s'\nif [ \"$1\" != node ]; then exec \"$BIZRA\" \"$@\"; fi\n%s\n",
		built(t).bizra, line)
	if err := os.WriteFile(path, []byte(script), 0o700); err != nil { // it must be executable
		t.Fatal(err)
	}
	return path
}

// TestALogThatNobodyReads: standard error is a pipe whose reader hangs or has exited. If the node waited for the
// reader, Raft would stop. Without a reader, SIGPIPE could kill the node.
func TestALogThatNobodyReads(t *testing.T) {
	t.Parallel()
	for name, reader := range map[string]string{"hangs": "exec sleep 300", "gone": "exec true"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := Bootstrap(t, Options{
				Binary: wrapped(t, `exec "$BIZRA" "$@" 2> >(`+reader+` >/dev/null)`),
				Flags:  []string{"--log-level", "debug"},
			})
			var record workload.Record
			agent := r.Agent("agent", &record, r.Voters...)
			stop := load(t, "log", 1, agent)
			reach(t, &record, 400) // a pipe holds 64 KiB, which the debug messages of fewer proofs exceed
			stop()
			r.Leader().Stop()
			mustAck(t, agent, workload.OpenStep(r.Name, "after"))
		})
	}
}

// TestIdleClientsLeaveFilesForTheStore: the limit of open files is low, and clients connect without sending anything.
// They must not use up the files that the store and Raft's log need.
func TestIdleClientsLeaveFilesForTheStore(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{
		Binary: wrapped(t, `ulimit -n 320; exec "$BIZRA" "$@"`),
		Voters: 1,
		Flags:  []string{"--snapshot-entries", "64"},
	})

	var record workload.Record
	agent := r.Agent("agent", &record, r.Voters...)
	address := strings.TrimPrefix(r.Voters[0].Ready.HTTP, "http://")
	for range 600 {
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
	}

	stop := load(t, "idle", 1, agent)
	reach(t, &record, 500)
	stop()
	r.Voters[0].Stop()
	r.Voters[0].Start()
	r.Voters[0].AwaitReady()
}

// TestHangupReloadsTheConfiguration sends SIGHUP, as a service manager does. The node must continue, and report a
// mistake until it is corrected.
func TestHangupReloadsTheConfiguration(t *testing.T) {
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
		failed    int
	}{
		{"min-free: 101\n", "restart the node to change min-free", 0},
		{"min-fre: 1\n", "failed to reload the configuration: " + settings + ":1:", 1},
		{"min-free: 100\n", "reloaded the configuration", 0},
	} {
		write(change.file)
		from := len(n.Log())
		if err := syscall.Kill(n.Process().PID(), syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		n.AwaitLog(from, change.log)

		metrics, _ := io.ReadAll(getWithToken(t, n.Ready.HTTP+"/metrics", "").Body)
		if want := fmt.Sprint("\nbizra_node_reload_failed ", change.failed); !strings.Contains(string(metrics), want) {
			t.Errorf("after the file became %q, the metrics lack %q", change.file, want)
		}
		for _, command := range []string{"status", "doctor"} {
			out, _, _ := r.Bizra(command, "--node", n.Ready.HTTP)
			if strings.Contains(out, "could not reload its configuration") != (change.failed == 1) {
				t.Errorf("after the file became %q, %s says:\n%s", change.file, command, out)
			}
		}
	}

	n.Stop()
}
