package frozen_test

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/corpus"
	"github.com/bizra/bizra/test/kit/netlab"
	"github.com/bizra/bizra/test/kit/proc"
	"github.com/bizra/bizra/test/kit/program"
)

// A machine runs this build's programs. It has a network of its own, so the ports that the corpus names are free, and
// no node dials a developer's `bizra dev`.
type machine struct {
	t   *testing.T
	bin string
}

// newMachine runs the test again in another process. It returns nil in the first one, where the test must then return.
func newMachine(t *testing.T) *machine {
	t.Helper()
	check.E2E(t)
	program.Watch(t)
	if !netlab.Isolate(t) {
		return nil
	}

	m := &machine{t: t, bin: t.TempDir()}
	program.Build(t, m.bin, "bizra", "bizra-hook", "bizra-guard")
	return m
}

// server is a running node.
type server struct {
	*proc.Node
	proc.Ready
	t *testing.T
}

// startNode starts a node, and waits until it listens. listen is a multiaddr, or "" for any port.
func (m *machine) startNode(dataDir, listen string) *server {
	m.t.Helper()
	process, err := proc.Start(proc.Config{
		Binary: filepath.Join(m.bin, "bizra"), DataDir: dataDir, Listen: listen,
		Log: filepath.Join(m.t.TempDir(), "node.log"),
	})
	check.NoError(m.t, err)
	m.t.Cleanup(process.End)

	ctx, cancel := context.WithTimeout(m.t.Context(), check.Patience)
	defer cancel()
	ready, err := process.Ready(ctx)
	check.NoError(m.t, err)
	return &server{Node: process, Ready: ready, t: m.t}
}

// startTeam starts the team's voter at its original address.
func (m *machine) startTeam() *server {
	m.t.Helper()
	return m.startNode(corpus.Extract(m.t, "team-data-dir.tar.gz"), corpus.VoterAddress)
}

func (s *server) stop() {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), check.Patience)
	defer cancel()
	check.NoError(s.t, s.Stop(ctx))
}

// A user runs commands with a home directory.
type user struct {
	*machine
	home string
	env  []string
}

func (m *machine) newUser(home string, env ...string) *user {
	return &user{machine: m, home: home, env: env}
}

// newOperator returns the user with the team's login.
func (m *machine) newOperator() *user { return m.newUser(corpus.Extract(m.t, "login.tar.gz")) }

// newReader returns a user who reads a node over HTTP.
func (m *machine) newReader(s *server) *user { return m.newUser(m.t.TempDir(), "BIZRA_NODE="+s.HTTP) }

func (u *user) command(ctx context.Context, name string, args ...string) *exec.Cmd {
	command := exec.CommandContext(ctx, filepath.Join(u.bin, name), args...)
	command.Dir = u.home
	command.Env = append([]string{
		"HOME=" + u.home, "PATH=/usr/bin:/bin", "BIZRA_PASSPHRASE=" + corpus.Passphrase,
		"GOCOVERDIR=" + os.Getenv("GOCOVERDIR"),
	}, u.env...)
	return command
}

// runProgram returns the output of a program that must succeed. It also works during the test's cleanup.
func (u *user) runProgram(input, name string, args ...string) []byte {
	u.t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(u.t.Context()), check.Patience)
	defer cancel()

	var stderr bytes.Buffer
	command := u.command(ctx, name, args...)
	command.Stdin = strings.NewReader(input)
	command.Stderr = &stderr
	out, err := command.Output()
	if err != nil {
		u.t.Fatalf("%s %s: %v\n%s%s", name, strings.Join(args, " "), err, out, &stderr)
	}
	return out
}

func (u *user) run(args ...string) []byte {
	u.t.Helper()
	return u.runProgram("", "bizra", args...)
}

// awaitLog waits until `bizra log` succeeds, which needs a leader and an index that is up to date.
func (u *user) awaitLog() {
	u.t.Helper()
	check.Eventually(u.t, check.Patience, "the log is complete", func() bool {
		return u.command(u.t.Context(), "bizra", "log").Run() == nil
	})
}

func (u *user) readLog(flags ...string) []byte {
	u.t.Helper()
	return u.run(append([]string{"log", "--json", "--limit", "0"}, flags...)...)
}

// expectLog checks that the log has the calls in a file of the corpus, and no others.
func (u *user) expectLog(name string) {
	u.t.Helper()
	u.awaitLog()
	expectFields(u.t, u.readLog(), corpus.Read(u.t, name))
}

// expectFields compares JSON Lines. It ignores the fields that 0.1.0 didn't print, because any release may add some.
func expectFields(t *testing.T, gotText, wantText []byte) {
	t.Helper()
	got := corpus.DecodeLines[map[string]any](t, gotText)
	want := corpus.DecodeLines[map[string]any](t, wantText)
	if len(got) != len(want) {
		t.Fatalf("got %d lines, want %d:\n%s", len(got), len(want), gotText)
	}

	for i, line := range want {
		// Such a request expires a day after the corpus was written.
		if line["request_state"] == string(outcome.RequestPending) {
			delete(line, "request_state")
			delete(line, "expires")
			delete(line, "approve")
		}

		known := map[string]any{}
		for field := range line {
			known[field] = got[i][field]
		}

		// 0.1.0 left out the entry with the output of a workstation's call.
		if entries, _ := known["entries"].([]any); len(entries) > 0 && entries[len(entries)-1] == got[i]["result_entry"] && line["result_entry"] == nil {
			known["entries"] = entries[:len(entries)-1]
		}
		check.Equal(t, known, line)
	}
}

// runMemory runs `bizra memory`, and abbreviates the workstation's original home directory as 0.1.0 did.
func (u *user) runMemory(args ...string) []byte {
	u.t.Helper()
	out := u.run(append([]string{"memory"}, args...)...)
	return bytes.ReplaceAll(out, []byte("project:/tmp/corpus/home/"), []byte("project:~/"))
}

// expectRecall checks the results of `bizra memory search` for each query.
func (u *user) expectRecall(want map[string][]corpus.Memory, flags ...string) {
	u.t.Helper()
	got := map[string][]corpus.Memory{}
	for query := range want {
		var found []corpus.Memory
		out := u.runMemory(append([]string{"search", "--json", query}, flags...)...)
		check.NoError(u.t, json.Unmarshal(out, &found))
		got[query] = found
	}
	check.Equal(u.t, got, want)
}
