package sidecar

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
)

const nowhere = "http://127.0.0.1:1"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// lineToNowhere returns an invitation of a region that is down.
func lineToNowhere(role grant.Role) string {
	address := "/ip4/127.0.0.1/tcp/1/p2p/12D3KooWSGMiMRAHZ9gzhUrLy3zMUkorUDDxAuJXBtXn8iThaUKp"
	line := connect.Invitation{
		Role: role, Federation: "acme", Region: "eu", Addresses: []string{address},
		Secret: [32]byte{1}, Document: [32]byte{1},
	}
	return line.String()
}

// inContainer sets the variables of a container whose region is down. It returns the home folder, which is empty.
func inContainer(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("HOME", filepath.Join(dir, "user"))
	t.Setenv("BIZRA_HOME", "")
	t.Setenv(connect.InvitationEnv, lineToNowhere(grant.Agent))
	t.Setenv(envOutbox, filepath.Join(dir, "outbox"))
	return filepath.Join(dir, "user")
}

// install makes the home of a user whose service is stopped.
func install(t *testing.T, user string) *homedir.Home {
	t.Helper()
	home, err := homedir.Open(filepath.Join(user, ".bizra"))
	must(t, err)
	must(t, home.Configure(func(c *settings.Config) { c.Name, c.Nodes = "ada", []string{nowhere} }))
	must(t, os.WriteFile(filepath.Join(home.Dir, settings.FileServiceLock), nil, 0o600))
	return home
}

func readTestFile(agent string) *policy.Call {
	input, _ := policy.ParseInput([]byte("{}"))
	return &policy.Call{Agent: agent, Session: "s", ID: agent, Tool: "Read", Input: input}
}

func TestEveryFaultDeniesAndSaysWhatToDo(t *testing.T) {
	for _, c := range []struct {
		change func(user string)
		want   string
	}{
		{func(string) {}, "the region is not responding"},
		{func(string) { t.Setenv(connect.InvitationEnv, "") }, "run `bizra up`, or in a container set BIZRA_INVITATION"},
		{func(string) { t.Setenv(connect.InvitationEnv, lineToNowhere(grant.Agent)[:60]) }, connect.ErrInvalidInvitation.Error()},
		{func(string) { t.Setenv(connect.InvitationEnv, lineToNowhere(grant.Workstation)) }, "bizra up --team"},
		{func(string) { t.Setenv(connect.InvitationEnv, "withheld-../../elsewhere") }, "a code that starts with bz1"},
		{func(string) { takeInvitation() }, "has not joined yet"},
		{func(string) {
			t.Setenv(envOutbox, "")
			t.Setenv("TMPDIR", t.TempDir())
			planted, err := newContainer(lineToNowhere(grant.Agent))
			must(t, err)
			must(t, os.Chmod(planted.dir.Path, 0o777))
		}, "is writable by other users"},
		{func(user string) { t.Setenv(envOutbox, filepath.Join(user, ".bizra")) }, "choose a different directory"},
		{func(string) { t.Setenv(envOutbox, install(t, t.TempDir()).Dir) }, "choose an empty directory"},
		{func(string) {
			must(t, os.Mkdir(os.Getenv(envOutbox), 0o700))
			must(t, os.WriteFile(filepath.Join(os.Getenv(envOutbox), settings.FileApprover), nil, 0o600))
		}, "contains an approver key"},
	} {
		c.change(inContainer(t))
		g := Open(t.Context(), io.Discard, Options{})
		if d := g.Before(t.Context(), readTestFile("bot")); d.Verdict != effect.Deny || !strings.Contains(d.Message(), c.want) {
			t.Errorf("a call that only reads: %+v, want a denial with %q", d, c.want)
		}
		must(t, g.End(t.Context(), record.Session{ID: "s"}))
		must(t, g.Close(t.Context()))
	}
}

func TestOnlyAnOutageIsRetryable(t *testing.T) {
	for line, want := range map[string]bool{lineToNowhere(grant.Agent): true, lineToNowhere(grant.Workstation): false} {
		inContainer(t)
		container := openWith(t, line)
		if got := container.Before(t.Context(), readTestFile("bot")); got.Verdict != effect.Deny || got.Retryable != want {
			t.Errorf("a container that cannot join: %+v, want a denial with retryable = %t", got, want)
		}
		must(t, container.Close(t.Context()))
	}
}

func TestVariablesNeverOverrideAService(t *testing.T) {
	home := install(t, inContainer(t))
	t.Setenv("BIZRA_HOME", t.TempDir())
	var log bytes.Buffer
	g := Open(t.Context(), &log, Options{})
	d := g.Before(t.Context(), readTestFile("bot"))
	must(t, g.Close(t.Context()))
	if _, err := os.Stat(os.Getenv(envOutbox)); d.Verdict != effect.Allow || g.home.Dir != home.Dir || err == nil || !strings.Contains(log.String(), "ignoring BIZRA_INVITATION") {
		t.Errorf("%+v from %s with the log %q, want allow from %s, a warning, and no other folder",
			d, g.home.Dir, &log, home.Dir)
	}
}

func TestNamesOfAgents(t *testing.T) {
	const limit = 100
	home := install(t, inContainer(t))
	g := Open(t.Context(), io.Discard, Options{})
	for _, name := range []string{"codex", "Gemini!", "../../approver"} {
		if d := g.Before(t.Context(), readTestFile(name)); d.Verdict != effect.Allow {
			t.Fatalf("the agent %q: %+v, want allow", name, d)
		}
	}

	keys, _ := filepath.Glob(filepath.Join(home.Dir, "keys", "*"))
	if got, want := strings.ReplaceAll(strings.Join(keys, " "), home.Dir+"/keys/", ""), "ada.approver.key ada.codex-sdk.key ada.gemini-sdk.key"; got != want {
		t.Errorf("the keys are %s, want %s", got, want)
	}

	for i := len(keys) + 1; i < limit; i++ {
		must(t, os.Link(keys[0], filepath.Join(home.Dir, "keys", fmt.Sprintf("ada.%d.key", i))))
	}

	for i, name := range []string{"last", "last", "codex", "one-more"} {
		if d := g.Before(t.Context(), readTestFile(name)); (d.Verdict == effect.Allow) != (i < 3) {
			t.Errorf("the agent %q, at the limit: %+v", name, d)
		}
	}

	must(t, g.Close(t.Context()))
}

func TestOtherUsersCannotOpenTheFolder(t *testing.T) {
	line := startTeam(t).invite("pods")
	defer syscall.Umask(syscall.Umask(0))

	g := openWith(t, line)
	must(t, g.lastFault())
	must(t, filepath.Walk(g.home.Dir, func(path string, info os.FileInfo, err error) error {
		if err == nil && info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has the mode %v, want that only its owner can open it", path, info.Mode())
		}
		if errors.Is(err, fs.ErrNotExist) { // a temporary file of the submitter
			return nil
		}
		return err
	}))

	must(t, g.Close(t.Context()))
}
