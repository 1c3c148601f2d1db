package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// TestUp follows a developer from the first `bizra up` to `bizra down`.
func TestUp(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	fresh := u.readFiles()
	if _, stderr, code := u.run("up"); code != 1 || !strings.Contains(stderr, "--yes") || !strings.Contains(stderr, "~/.claude/settings.json") {
		t.Errorf("without a terminal: exit %d, %s; want 1 and a message that names the settings and --yes",
			code, stderr)
	}
	if _, err := os.Stat(filepath.Join(u.home, ".bizra")); err == nil {
		t.Error("without a terminal it made ~/.bizra")
	}
	u.expectFiles("without a terminal", fresh)

	clone := u.useBuildDir()
	out := u.mustRun("up", "--yes")
	want := "service    running; does not restart after a reboot\nguarded    Claude Code, Gemini CLI: all directories for this user\n" +
		"inputs     stored as erasable attachments: payments and declared dry runs\n" +
		"approvals  off: no one can approve calls yet; run `bizra up --approver` in a terminal\n"
	if out != want {
		t.Errorf("bizra up prints\n%swant\n%s", out, want)
	}
	if err := os.RemoveAll(clone); err != nil { // like a user who tidies up
		t.Fatal(err)
	}
	u.program = filepath.Join(u.home, ".bizra", "bin", "bizra")
	u.call("c1", "go test ./...")
	if answer := u.runHook("PreToolUse", "c2", "rm -rf /usr/lib"); !strings.Contains(answer, `"deny"`) {
		t.Errorf("deleting the system is answered %s, want a denial", answer)
	}
	c := u.client()
	u.awaitRecorded(c, 1)
	u.wantAttended()

	// The service decides about calls. bizra-guard does so only if there is no service.
	judge := filepath.Join(u.home, ".bizra", "bin", "bizra-guard")
	if err := os.Rename(judge, judge+".away"); err != nil {
		t.Fatal(err)
	}
	if answer := u.awaitService("c2b", "rm -rf /usr/lib"); !strings.Contains(answer, `"deny"`) {
		t.Errorf("the service answers %s, want a denial", answer)
	}
	if err := os.Rename(judge+".away", judge); err != nil {
		t.Fatal(err)
	}

	// The service is killed. Calls are still checked, and recorded when it runs again.
	first := u.status()
	if err := syscall.Kill(first.PID, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	u.call("c3", "make lint")
	governed := u.readFiles()
	if _, next, _ := u.run("up"); !strings.Contains(next, "Next steps:\n  bizra check ") {
		t.Errorf("bizra up ends with %q, want the next steps", next)
	}
	if again := u.mustRun("up"); again != out {
		t.Errorf("after the service was killed, bizra up prints\n%swant\n%s", again, out)
	}
	u.awaitRecorded(c, 2)
	second := u.status()
	if second.PID == 0 || second.PID == first.PID || second.Entries <= first.Entries {
		t.Errorf("after the restart the service is %+v, before it was %+v", second, first)
	}

	// Everything is set up now, so nothing changes.
	u.mustRun("up")
	if third := u.status(); third.PID != second.PID {
		t.Errorf("up again made process %d of %d", third.PID, second.PID)
	}
	u.expectFiles("up again", governed)

	hook := filepath.Join(u.home, ".bizra", "bin", "bizra-hook")
	if err := os.Chmod(hook, 0o600); err != nil {
		t.Fatal(err)
	}
	if out := u.mustRun("status"); !strings.Contains(out, "your agents' calls are blocked") {
		t.Errorf("with a hook that cannot run, bizra status prints\n%s", out)
	}
	u.mustRun("up")
	if out := u.mustRun("status"); strings.Contains(out, "blocked") {
		t.Errorf("after bizra up repaired the hook, bizra status prints\n%s", out)
	}

	u.mustRun("down", "--yes")
	u.expectFiles("down", fresh)
	if out := u.mustRun("status"); !strings.Contains(out, "stopped by `bizra down`") {
		t.Errorf("after down, bizra status prints\n%s", out)
	}
	if log := u.mustRun("log"); !strings.Contains(log, "make lint") {
		t.Errorf("after down, bizra log prints %s, want the calls", log)
	}
	if _, stderr, code := u.run("down", "--purge"); code != 2 || !strings.Contains(stderr, "--yes") {
		t.Errorf("purge without a terminal: exit %d, %s", code, stderr)
	}
	u.program = builtPrograms(t).bizra
	u.mustRun("down", "--purge", "--yes")
	if _, err := os.Stat(filepath.Join(u.home, ".bizra")); err == nil {
		t.Error("after --purge there is still ~/.bizra")
	}
	// The command now uses the default address. Another node of this machine may listen there.
	if _, stderr, code := u.run("status"); code != 0 && !strings.Contains(stderr, "nothing is set up on this machine") {
		t.Errorf("after --purge, bizra status ends with %d and prints %s", code, stderr)
	}
}

// TestUp_SupportsTwoUsers runs two services on one machine. They cannot conflict, because neither uses a port.
func TestUp_SupportsTwoUsers(t *testing.T) {
	t.Parallel()
	ada, bob := newUser(t), newUser(t)
	for _, u := range []*user{ada, bob} {
		u.up()
	}

	ada.call("c1", "go vet ./...")
	ada.awaitRecorded(ada.client(), 1)
	bob.awaitRecorded(bob.client(), 0)
	if s, err := bob.client().Status(t.Context()); err != nil || len(s.Addresses) != 0 {
		t.Errorf("the service listens on %v (%v), want no address", s.Addresses, err)
	}
}

// TestUp_ExplainsFailures breaks the requirements of `bizra up` in several ways. Each time it must say what to do, and
// leave the settings unchanged.
func TestUp_ExplainsFailures(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		breaks func(u *user) error
		says   string
	}{
		"no folder can be made": {
			func(u *user) error { return os.WriteFile(filepath.Join(u.home, ".bizra"), nil, 0o600) }, "BIZRA_HOME",
		},
		"bizra-hook is missing": {
			func(u *user) error { return os.Remove(filepath.Join(filepath.Dir(u.program), "bizra-hook")) },
			"make build",
		},
		"settings are not JSON": {
			func(u *user) error { return os.WriteFile(u.settings, []byte("{model: opus}"), 0o600) }, "settings.json",
		},
		"Claude Code ignores its settings": {
			func(u *user) error { return os.WriteFile(u.settings, []byte(`{"model": "opus", }`), 0o600) },
			"line 1 has a trailing comma",
		},
		"the socket is a file": {func(u *user) error {
			path := filepath.Join(u.home, ".bizra", "node.sock")
			if err := os.Mkdir(filepath.Dir(path), 0o700); err != nil {
				return err
			}
			return os.WriteFile(path, nil, 0o600)
		}, "tail "},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			u := newUser(t)
			u.useBuildDir()
			if err := c.breaks(u); err != nil {
				t.Fatal(err)
			}

			before := u.readFiles()
			if _, stderr, code := u.run("up", "--yes"); code != 1 || !strings.Contains(stderr, c.says) {
				t.Errorf("exit %d, %q; want 1 and %q", code, stderr, c.says)
			}

			u.expectFiles("after the error", before)
			u.program = builtPrograms(t).bizra
		})
	}
}

// TestUp_JoinsTeam sends a workstation's records to a team's region.
func TestUp_JoinsTeam(t *testing.T) {
	t.Parallel()
	team := Bootstrap(t, Options{Name: "acme", Voters: 1})
	node := team.Voters[0]
	u := newUser(t)
	u.up()
	u.call("c1", "git status")
	u.awaitRecorded(u.client(), 1)

	first := regexp.MustCompile(`"id":"(\w+)"`).FindStringSubmatch(u.mustRun("log", "--json", "--limit", "1"))[1]

	line := inviteWorkstation(team, node, "ada")
	for range 2 {
		if out := u.mustRun("up", "--team", line); !strings.Contains(out, "sent to region acme of acme, as ada\n") {
			t.Errorf("bizra up --team prints %s, want the region and the workstation's name", out)
		}
	}
	u.call("c2", "git diff")
	u.awaitRecorded(node.Client(), 1) // the call before joining stays in the workstation's own ledger
	var agents struct {
		Agents []struct {
			ID string `json:"agent_id"`
		}
	}
	if err := json.Unmarshal([]byte(u.mustRun("agent", "list", "--json")), &agents); err != nil || len(agents.Agents) != 2 {
		t.Errorf("commands of the workstation read %+v (%v), want the team's agents", agents, err)
	}

	// The workstation is no reader, but it gets the bundles of its own agents.
	var own []string
	Await(t, "wait until the workstation's log has the digest of its last call", func(context.Context) error {
		own = regexp.MustCompile(`"digest":"([0-9a-f]{64})"`).FindStringSubmatch(u.mustRun("log", "--json", "--limit", "1"))
		if own == nil {
			return errors.New("it has none")
		}
		return nil
	})
	u.mustRun("bundle", own[1], "--wait", "attested")
	if _, stderr, code := u.run("bundle", "--call", first); code != 1 || !strings.Contains(stderr, "from before it joined a team") {
		t.Errorf("for the call before joining, bizra bundle ends with %d and prints %s", code, stderr)
	}
	if out := u.mustRun("log", "show", "1"); !strings.Contains(out, "checked: matches the signed proof in the ledger") {
		t.Errorf("a joined workstation does not check its call against the ledger:\n%s", out)
	}
	stranger := newUser(t)
	stranger.mustRun("up", "--yes", "--team", inviteWorkstation(team, node, "bob"))
	if _, stderr, code := stranger.run("bundle", own[1]); code != 1 || !strings.Contains(stderr, "Only readers and the agent") {
		t.Errorf("without the agent's key, bizra bundle ends with %d and prints %s", code, stderr)
	}

	u.mustRun("up", "--no-team")
	if sessions := u.mustRun("session", "list"); !strings.Contains(sessions, "terminated") || strings.Contains(sessions, "computing") {
		t.Errorf("joining did not end the sessions of the workstation's own ledger:\n%s", sessions)
	}
	u.call("c4", "git log")
	u.awaitRecorded(u.client(), 2)
	if s := u.status(); s.Region != "local" || s.Unsent != 0 {
		t.Errorf("after leaving, the status is %+v", s)
	}

	// The workstation has kept its keys, so its own line works again.
	u.mustRun("up", "--team", line)
	u.call("c5", "git show")
	u.awaitRecorded(node.Client(), 2)
}

// Two calls are running when the user joins. One reports its result twice, and the other after its turn has ended.
func TestUp_KeepsRunningCallsFromTeam(t *testing.T) {
	t.Parallel()
	team := Bootstrap(t, Options{Voters: 1})
	node := team.Voters[0]
	u := newUser(t)
	u.up()
	u.runHook("PreToolUse", "c1", "make private")
	u.runHook("PreToolUse", "c2", "make secret")

	u.mustRun("up", "--yes", "--team", inviteWorkstation(team, node, "ada"))
	u.runHook("PostToolUse", "c1", "make private")
	u.runHook("PostToolUse", "c1", "make private")
	u.runHook("SessionEnd", "", "")
	u.runHook("PostToolUse", "c2", "make secret")
	u.call("c3", "git diff")
	u.mustRun("hook", "flush")
	u.awaitRecorded(node.Client(), 1)

	u.mustRun("up", "--no-team")
	for _, row := range []string{"2", "3"} {
		check.Eventually(t, Patience, "the local ledger has call "+row, func() bool {
			return strings.Contains(u.mustRun("log", "show", row), "checked: matches")
		})
	}
}

func TestUp_RejoinsAfterRevocation(t *testing.T) {
	t.Parallel()
	team := Bootstrap(t, Options{Voters: 1})
	node, u := team.Voters[0], newUser(t)
	line := inviteWorkstation(team, node, "ada")
	u.mustRun("up", "--yes", "--team", line)
	u.call("c1", "git status")
	u.awaitRecorded(node.Client(), 1)

	// A bad line changes nothing, not even on a new machine.
	other := newUser(t)
	before := other.readFiles()
	for want, bad := range map[string]string{
		"already been used":                  line,
		connect.ErrInvalidInvitation.Error(): line[:len(line)-9],
		"BIZRA_INVITATION":                   invitationIn(operateAt(team, node, "invite", "agent")),
	} {
		if _, said, code := other.run("up", "--yes", "--team", bad); code == 0 || !strings.Contains(said, want) {
			t.Errorf("bizra up --team with a bad line: exit %d and %q, want a failure with %q", code, said, want)
		}
		other.expectFiles("after a bad line", before)
		if _, err := os.Stat(filepath.Join(other.home, ".bizra")); err == nil {
			t.Errorf("after the failure with %q, there is a folder ~/.bizra", want)
		}
	}

	const revoked = "has revoked this machine"
	operateAt(team, node, "access", "revoke", "ada", "--yes")
	u.runHook("PostToolUse", "c2", "go test ./...") // it began before the revocation
	u.awaitHookResponse(revoked)
	if _, said, code := u.run("up", "--team", line); code != 1 || !strings.Contains(said, revoked) {
		t.Errorf("bizra up --team with the old line: exit %d and %q, want 1 and %q", code, said, revoked)
	}

	u.mustRun("up", "--team", inviteWorkstation(team, node, "ada"))
	u.awaitHookResponse("{}")

	// If the hook allowed a probe before it noticed the revocation, the ledger has that too, without a result.
	Await(t, "wait until both calls are recorded", func(ctx context.Context) error {
		found, err := node.Client().Calls("").List(ctx, wire.CallQuery{Result: wire.ResultDone})
		if err == nil && len(found.Calls) != 2 {
			return fmt.Errorf("the ledger has %+v", found.Calls)
		}
		return err
	})
	check.Equal(t, u.status().Refused, 0)
}

// awaitHookResponse asks about a harmless call, which never runs, until the hook's answer has a text.
func (u *user) awaitHookResponse(want string) {
	u.t.Helper()
	Await(u.t, "wait until the hook answers "+want, func(context.Context) error {
		if answer := u.runHook("PreToolUse", "probe", "git status"); !strings.Contains(answer, want) {
			return errors.New(answer)
		}
		return nil
	})
}

// wantAttended checks that `bizra up` has registered the agent CLIs as attended, and has kept no key for that.
func (u *user) wantAttended() {
	u.t.Helper()
	if agents := u.mustRun("agent", "list", "--json"); strings.Count(agents, `"attended":true`) != 3 {
		u.t.Errorf("the region has the agents %s, want the three CLIs that can ask as attended", agents)
	}
	if keys, _ := filepath.Glob(filepath.Join(u.home, ".bizra", "*", "setup.key")); len(keys) > 0 {
		u.t.Errorf("the operator key is still in %v, want it deleted", keys)
	}
}
