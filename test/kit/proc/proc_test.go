package proc_test

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/proc"
	"github.com/bizra/bizra/test/kit/program"
)

// fakeNodeConfig returns the configuration of a script that imitates a node.
func fakeNodeConfig(t *testing.T, script string) proc.Config {
	t.Helper()
	dir := t.TempDir()
	path := filepath.Join(dir, "node")
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+script), 0o700); err != nil {
		t.Fatal(err)
	}
	return proc.Config{Binary: path, DataDir: "node-data", Log: filepath.Join(dir, "log")}
}

const (
	printReady  = "echo listening a-1 /ip4/127.0.0.1/tcp/1/p2p/X http://127.0.0.1:2\n"
	loopForever = "while :; do sleep 0.05; done\n"
)

func startFakeNode(t *testing.T, script string) *proc.Node {
	t.Helper()
	n, err := proc.Start(fakeNodeConfig(t, script))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.End)
	return n
}

func patientContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), check.Patience)
	t.Cleanup(cancel)
	return ctx
}

func TestNode_StartAndStop(t *testing.T) {
	check.E2E(t)
	program.Watch(t)

	n := startFakeNode(t, "trap 'echo bye >&2; exit 0' TERM\necho \"$@\" >&2\n"+printReady+loopForever)
	r, err := n.Ready(patientContext(t))
	if err != nil || r != (proc.Ready{Name: "a-1", Address: "/ip4/127.0.0.1/tcp/1/p2p/X", HTTP: "http://127.0.0.1:2"}) {
		t.Fatalf("Ready = %+v, %v, want what the node printed", r, err)
	}
	if code := n.ExitCode(); code != -1 {
		t.Errorf("it runs, with exit code %d", code)
	}
	if err := n.Stop(patientContext(t)); err != nil {
		t.Fatal(err)
	}

	want := "node --data-dir node-data --listen /ip4/127.0.0.1/tcp/0 --http 127.0.0.1:0 --open-http\nbye\n"
	if got := n.Log(); got != want || n.ExitCode() != 0 {
		t.Errorf("it logged %q, exit code %d", got, n.ExitCode())
	}
	if err := n.Kill(); err == nil {
		t.Error("killing what has ended passes, so that a test could take it for a fault that happened")
	}
}

func TestNode_PauseResumeAndKill(t *testing.T) {
	check.E2E(t)
	program.Watch(t)

	n := startFakeNode(t, printReady+"while :; do echo tick >&2; sleep 0.02; done\n")
	if _, err := n.Ready(patientContext(t)); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(n.Pause(), n.Resume(), n.Kill()); err != nil {
		t.Fatal(err)
	}
	if code := n.ExitCode(); code != -1 {
		t.Errorf("exit code %d of what a signal ended", code)
	}
}

func TestNode_ReportsFailures(t *testing.T) {
	check.E2E(t)
	program.Watch(t)

	cases := map[string]struct {
		script string
		act    func(n *proc.Node, ctx context.Context) error
		want   string
	}{
		"ends before it listens": {
			"echo no room >&2; exit 4",
			func(n *proc.Node, ctx context.Context) error { _, err := n.Ready(ctx); return err }, "no room",
		},
		"says something else": {
			"echo listening hello; " + loopForever,
			func(n *proc.Node, ctx context.Context) error { _, err := n.Ready(ctx); return err }, `"listening hello"`,
		},
		"does not end well": {
			"trap 'exit 3' TERM\n" + printReady + loopForever,
			func(n *proc.Node, ctx context.Context) error { return n.Stop(ctx) }, "exit status 3",
		},
		"ended by itself": {
			"exit 0", func(n *proc.Node, _ context.Context) error { <-n.Exited(); return n.Kill() }, "had already exited",
		},
		"says nothing, and runs on": {
			loopForever, func(n *proc.Node, _ context.Context) error { _, err := n.Ready(shortContext(n)); return err },
			"wait for the node",
		},
		"does not heed a SIGTERM": {
			"trap '' TERM\n" + printReady + loopForever, func(n *proc.Node, _ context.Context) error { return n.Stop(shortContext(n)) },
			"stop the node",
		},
		"closes its standard output": {
			"exec >&-; " + loopForever,
			func(n *proc.Node, _ context.Context) error { _, err := n.Ready(shortContext(n)); return err }, "node-data",
		},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			n := startFakeNode(t, c.script)
			if strings.Contains(c.script, printReady) {
				if _, err := n.Ready(patientContext(t)); err != nil { // the script has set its trap by then
					t.Fatal(err)
				}
			}
			if err := c.act(n, patientContext(t)); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("error %v, want one that says %q", err, c.want)
			}
		})
	}
}

// shortContext returns a context that ends soon after the start of the program.
func shortContext(*proc.Node) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	context.AfterFunc(ctx, cancel)
	return ctx
}

func TestPoll(t *testing.T) {
	count := 0
	if err := proc.Poll(patientContext(t), "count", func(context.Context) error {
		count++
		if count < 3 {
			return errors.New("not yet")
		}
		return nil
	}); err != nil || count != 3 {
		t.Errorf("%d tries, %v", count, err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()

	err := proc.Poll(ctx, "wait for nothing", func(context.Context) error { return errors.New("never") })
	if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "wait for nothing") || !strings.Contains(err.Error(), "never") {
		t.Errorf("Poll = %v, want the deadline, its purpose and the last error", err)
	}
}

func TestStart_ReportsMissingLogDirectoryAndBinary(t *testing.T) {
	check.E2E(t)
	program.Watch(t)
	dir := t.TempDir()
	for log, want := range map[string]string{dir + "/missing/log": "open the node's log", dir + "/log": "start a node"} {
		if _, err := proc.Start(proc.Config{Binary: dir + "/missing", Log: log}); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestConfig_AllowsInsecureHTTPOnlyOffLoopback(t *testing.T) {
	for address, insecure := range map[string]bool{"": false, "127.0.0.1:1": false, "10.0.0.1:1": true} {
		args := strings.Join(proc.Config{HTTP: address, Join: []string{"a", "b"}}.Args(), " ")
		if strings.Contains(args, "--insecure-http") != insecure || !strings.HasSuffix(args, "--join a --join b") {
			t.Errorf("with the address %q, the arguments are %s", address, args)
		}
	}
}
