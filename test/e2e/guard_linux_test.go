package e2e

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/protocol/outcome"
)

// guardChild is a guard as an SDK runs it.
type guardChild struct {
	*exec.Cmd
	t       *testing.T
	in      io.WriteCloser
	out     io.ReadCloser
	answers *bufio.Reader
	log     bytes.Buffer
}

type guardResponse struct{ Decision, Reason, Approval string }

// startGuard starts a command in a process group of its own. The command is a guard, or runs one.
func (u *user) startGuard(command ...string) *guardChild {
	u.t.Helper()
	ctx, cancel := context.WithTimeout(u.t.Context(), 4*Patience)
	u.t.Cleanup(cancel)
	g := &guardChild{Cmd: u.command(ctx, command[0], command[1:]...), t: u.t}
	g.Stderr, g.SysProcAttr = &g.log, &syscall.SysProcAttr{Setpgid: true}
	g.in, _ = g.StdinPipe() // Start fails too
	g.out, _ = g.StdoutPipe()
	g.answers = bufio.NewReader(g.out)
	if err := g.Start(); err != nil {
		u.t.Fatal(err)
	}
	return g
}

func (g *guardChild) send(format string, args ...any) {
	g.t.Helper()
	if _, err := fmt.Fprintf(g.in, format+"\n", args...); err != nil {
		g.t.Fatalf("write to the guard: %v", err)
	}
}

const beginLine = `{"id":1,"op":"begin","agent":"bot","session":"s","call":%q,"tool":"Bash","input":{"command":%q},"dir":"/srv/shop"}`

func (g *guardChild) expectResponse(want string) (a guardResponse) {
	g.t.Helper()
	line, _ := g.answers.ReadBytes('\n')
	if err := json.Unmarshal(line, &a); err != nil || a.Decision != want {
		_ = g.Process.Kill()
		g.t.Fatalf("the guard answers %q, want %s; it exits with %v, and its log is: %s", line, want, g.Wait(), &g.log)
	}
	return a
}

func (g *guardChild) begin(call, command, want string) guardResponse {
	g.t.Helper()
	g.send(beginLine, call, command)
	return g.expectResponse(want)
}

func (g *guardChild) finish(call string) {
	g.t.Helper()
	g.send(`{"op":"finish","session":"s","call":%q,"output":"ok"}`, call)
}

// exit closes the input and checks the exit code.
func (g *guardChild) exit(want int) {
	g.t.Helper()
	_ = g.in.Close()
	if err := g.Wait(); g.ProcessState.ExitCode() != want {
		g.t.Fatalf("the guard: %v, want the exit code %d; its log: %s", err, want, &g.log)
	}
}

// recordedResults returns the results of a home's calls for which the region has accepted all proofs, sorted.
func recordedResults(t *testing.T, dir string) (all []string) {
	t.Helper()
	home, err := homedir.Open(dir)
	if err != nil {
		t.Fatal(err)
	}

	for r, err := range home.Store.Records() {
		if err != nil {
			t.Fatal(err)
		}
		isRefused := func(p store.Proof) bool { return p.Index == nil || p.Message != "" }
		isAllowed := func(p store.Proof) bool { return p.Verdict == outcome.Allowed }
		if slices.ContainsFunc(r.Proofs, isAllowed) && !slices.ContainsFunc(r.Proofs, isRefused) {
			all = append(all, cmp.Or(r.Result, "unknown"))
		}
	}

	slices.Sort(all)
	return all
}

// TestGuard_LosesNoRecordOnExit ends a guard in every way that it can notice. Each time, one call has a result and
// another still runs.
func TestGuard_LosesNoRecordOnExit(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	u.up()
	var want []string
	for _, c := range []struct {
		command []string
		stop    func(g *guardChild)
	}{
		{[]string{builtPrograms(t).bizra, "guard"}, func(g *guardChild) { // Ctrl-C, which the parent survives
			_ = syscall.Kill(-g.Process.Pid, syscall.SIGINT)
			g.begin("after", "rm -rf ~", "deny")
			g.finish("1")
			g.exit(0)
		}},
		{[]string{builtPrograms(t).guard}, func(g *guardChild) { // the input stays open
			g.finish("1")
			g.begin("after", "rm -rf ~", "deny")
			_ = g.Process.Signal(syscall.SIGTERM)
			if err := g.Wait(); err != nil {
				t.Errorf("after SIGTERM: %v, want the exit code 0; the log: %s", err, &g.log)
			}
		}},
		{[]string{builtPrograms(t).guard}, func(g *guardChild) {
			_ = g.out.Close()
			g.send("an answer to this breaks the pipe")
			g.send(`{"op":"finish","session":"s","call":"1","output":"%s"}`, strings.Repeat("large ", 20<<20/6))
			g.exit(0)
		}},
		{[]string{"/bin/sh", "-c", `mkfifo pipe; exec 3<&0; "$0" <pipe & exec cat <&3 >pipe`, builtPrograms(t).guard}, func(g *guardChild) { // cat is the parent
			g.finish("1")
			g.begin("after", "rm -rf ~", "deny")
			_ = g.Process.Kill()
			g.exit(-1)
		}},
	} {
		g := u.startGuard(c.command...)
		g.begin("1", fmt.Sprint("ls first", len(want)), "allow")
		g.begin("2", fmt.Sprint("ls second", len(want)), "allow")
		c.stop(g)
		want = slices.Concat([]string{"done"}, want, []string{"unknown"})
		u.mustRun("hook", "flush")
		if got := recordedResults(t, filepath.Join(u.home, ".bizra")); !slices.Equal(got, want) {
			t.Fatalf("after %q, the results in the ledger are %q, want %q; the guard's log: %s",
				c.command, got, want, &g.log)
		}
	}
}

// container is a region that needs tokens, a program that has only an invitation and a volume, and a person outside
// who approves.
type container struct {
	voter       *Node
	app, person *user
	command     []string // starts the guard
	volume      string   // as the person sees it
}

// newContainer follows docs/spec/guard-protocol.md. The region is down afterward.
func newContainer(t *testing.T) *container {
	t.Helper()
	r, volume := Bootstrap(t, Options{Voters: 1}), t.TempDir()
	c := &container{
		volume:  volume,
		voter:   r.Voters[0],
		app:     newUser(t),
		person:  upWithApprover(t),
		command: []string{builtPrograms(t).guard},
	}

	c.person.runWithPassphrase("up", "--team", inviteWorkstation(r, c.voter, "ada", "--owner", "shop"))
	operateAt(r, c.voter, "access", "accept", "ada.approver", "--yes")

	outbox := volume
	if exec.CommandContext(t.Context(), "unshare", "-Urm", "mount", "--bind", volume, volume).Run() == nil { // not every system permits it
		outbox = filepath.Join(c.app.home, "outbox")
		c.command = []string{
			"unshare", "-Urm", "sh", "-ec",
			`mkdir -p outbox; mount --bind "$1" outbox; mount -t tmpfs none "$2"; mount -t tmpfs none "$3"; exec "$0"`,
			builtPrograms(t).guard, volume, c.person.home, r.Dir,
		}
	}

	t.Logf("the guard runs as %q", c.command)
	line := invitationIn(operateAt(r, c.voter, "invite", "agent", "--name", "support-bot", "--owner", "shop", "--reusable"))
	c.app.env = []string{"BIZRA_INVITATION=" + line, "BIZRA_OUTBOX=" + outbox}
	c.voter.Stop()
	return c
}

// startRegion starts the region and waits until it has a leader.
func (c *container) startRegion() {
	c.voter.Start("--open-http=false")
	Await(c.app.t, "wait until the region can serve", func(context.Context) error {
		if _, stderr, code := c.person.run("agent", "list"); code != 0 {
			return errors.New(stderr)
		}
		return nil
	})
}

func TestGuard_InContainer(t *testing.T) {
	t.Parallel()
	const reset, burst = "git reset --hard", 100
	c := newContainer(t)
	g := c.app.startGuard(c.command...)
	if a := g.begin("early", "ls", "deny"); !strings.Contains(a.Reason, "the region is not responding") {
		t.Errorf("before the first contact with the region: %+v, want that it is not responding", a)
	}
	c.startRegion()
	id := g.begin("reset", reset, "wait").Approval

	agrees := [][2]string{{"Passphrase for", passphrase}, {"Approve this call?", "y"}}
	if screen, code := c.person.runInTerminal(agrees, "approve", id); code != 0 || !strings.Contains(screen, reset) {
		t.Fatalf("bizra approve: exit %d, want 0 and the call; the screen:\n%s", code, screen)
	}
	g.begin("reset", reset, "allow")
	g.finish("reset")
	g.begin("reset", reset, "wait") // the approval was for one run

	// The container is killed during a call, and starts again while the region is down.
	g.begin("killed", "ls", "allow")
	_ = g.Process.Kill()
	g.exit(-1)
	c.voter.Stop()
	g = c.app.startGuard(c.command...)
	g.begin("offline", "ls offline", "allow")
	g.finish("offline")
	g.exit(1)
	if !strings.Contains(g.log.String(), "will be submitted on the next start") {
		t.Errorf("the log without a region: %s, want what becomes of the records", &g.log)
	}

	// A short script submits all that, and its own calls.
	c.startRegion()
	g = c.app.startGuard(c.command...)
	for i := range burst {
		g.begin(fmt.Sprint(i), fmt.Sprint("ls ", i), "allow")
		g.finish(fmt.Sprint(i))
	}
	g.exit(0)
	if got, want := recordedResults(t, c.volume), append(slices.Repeat([]string{"done"}, burst+2), "unknown"); !slices.Equal(got, want) {
		t.Errorf("the results in the ledger are %q, want %d done and one unknown; the guard's log: %s",
			got, burst+2, &g.log)
	}
	outside := *c.person
	outside.env = append(slices.Clone(outside.env), "BIZRA_HOME="+c.volume)
	if listed := outside.mustRun("log"); !strings.Contains(listed, "support-bot") {
		t.Errorf("bizra log outside the container: %s, want the agent's calls", listed)
	}
}
