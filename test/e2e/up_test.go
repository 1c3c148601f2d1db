package e2e

import (
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"
)

// TestUp follows a developer from the first `bizra up` to `bizra down`.
func TestUp(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	fresh := u.files()
	if _, stderr, code := u.run("up"); code != 1 || !strings.Contains(stderr, "--yes") || !strings.Contains(stderr, "~/.claude/settings.json") {
		t.Errorf("without a terminal: exit %d, %s; want 1 and a message that names the settings and --yes",
			code, stderr)
	}
	if _, err := os.Stat(filepath.Join(u.home, ".bizra")); err == nil {
		t.Error("without a terminal it made ~/.bizra")
	}
	u.sameFiles("without a terminal", fresh)

	clone := u.buildFolder()
	out := u.must("up", "--yes")
	want := "service    running; does not start again after a reboot\nguarded    Claude Code, Gemini CLI: every folder of this user\n" +
		"approvals  off: nobody can approve calls yet; run `bizra up --approver` in a terminal\n"
	if out != want {
		t.Errorf("bizra up prints\n%swant\n%s", out, want)
	}
	if err := os.RemoveAll(clone); err != nil { // like a user who tidies up
		t.Fatal(err)
	}
	u.program = filepath.Join(u.home, ".bizra", "bin", "bizra")
	u.call("c1", "go test ./...")
	if answer := u.event("PreToolUse", "c2", "rm -rf /usr/lib"); !strings.Contains(answer, `"deny"`) {
		t.Errorf("deleting the system is answered %s, want a denial", answer)
	}
	c := u.client()
	u.awaitRecorded(c, 1)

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
	if err := syscall.Kill(first.Process, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	u.call("c3", "make lint")
	governed := u.files()
	if _, next, _ := u.run("up"); !strings.Contains(next, "Next:\n  bizra check ") {
		t.Errorf("bizra up ends with %q, want the next steps", next)
	}
	if again := u.must("up"); again != out {
		t.Errorf("after the service was killed, bizra up prints\n%swant\n%s", again, out)
	}
	u.awaitRecorded(c, 2)
	second := u.status()
	if second.Process == 0 || second.Process == first.Process || second.Entries <= first.Entries {
		t.Errorf("after the restart the service is %+v, before it was %+v", second, first)
	}

	// Everything is set up now, so nothing changes.
	u.must("up")
	if third := u.status(); third.Process != second.Process {
		t.Errorf("up again made process %d of %d", third.Process, second.Process)
	}
	u.sameFiles("up again", governed)

	hook := filepath.Join(u.home, ".bizra", "bin", "bizra-hook")
	if err := os.Chmod(hook, 0o600); err != nil {
		t.Fatal(err)
	}
	if out := u.must("status"); !strings.Contains(out, "calls of your agents are blocked") {
		t.Errorf("with a hook that cannot run, bizra status prints\n%s", out)
	}
	u.must("up")
	if out := u.must("status"); strings.Contains(out, "blocked") {
		t.Errorf("after bizra up repaired the hook, bizra status prints\n%s", out)
	}

	u.must("down")
	u.sameFiles("down", fresh)
	if out := u.must("status"); !strings.Contains(out, "stopped by `bizra down`") {
		t.Errorf("after down, bizra status prints\n%s", out)
	}
	if log := u.must("log"); !strings.Contains(log, "make lint") {
		t.Errorf("after down, bizra log prints %s, want the calls", log)
	}
	if _, stderr, code := u.run("down", "--purge"); code != 1 || !strings.Contains(stderr, "--yes") {
		t.Errorf("purge without a terminal: exit %d, %s", code, stderr)
	}
	u.program = built.bizra
	u.must("down", "--purge", "--yes")
	if _, err := os.Stat(filepath.Join(u.home, ".bizra")); err == nil {
		t.Error("after --purge there is still ~/.bizra")
	}
	// The command now uses the default address. Another node of this machine may listen there.
	if _, stderr, code := u.run("status"); code != 0 && !strings.Contains(stderr, "not set up: run `bizra up`") {
		t.Errorf("after --purge, bizra status ends with %d and prints %s", code, stderr)
	}
}

// TestExport sends the calls of a developer's agents to a receiver of OpenTelemetry logs.
func TestExport(t *testing.T) {
	t.Parallel()
	got := make(chan string, 100)
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		z, err := gzip.NewReader(r.Body)
		if err != nil || r.Header.Get("Authorization") != "Bearer s3cret" {
			t.Errorf("request with %v: %v; want the token and gzip", r.Header, err)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}

		text, err := io.ReadAll(z)
		if err != nil {
			t.Error(err)
		}

		got <- string(text)
	}))
	defer receiver.Close()

	u := newUser(t)
	u.up()
	u.call("c1", "go test ./shop")
	u.env = []string{"OTEL_EXPORTER_OTLP_HEADERS=authorization=Bearer%20s3cret"}
	if out := u.must("hook", "export", receiver.URL); !strings.Contains(out, "calls are sent to "+receiver.URL) {
		t.Errorf("bizra hook export prints %s", out)
	}

	u.env = nil
	for _, command := range []string{"go test ./shop", "go vet ./shop"} { // the service was restarted before the first one was sent
		for found := false; !found; {
			select {
			case text := <-got:
				found = strings.Contains(text, command) && strings.Contains(text, u.home)
			case <-time.After(Patience):
				t.Fatalf("%q was not sent within %v", command, Patience)
			}
		}
		u.call("c2", "go vet ./shop")
	}

	if out := u.must("hook", "export", "off"); !strings.HasPrefix(out, "off") {
		t.Errorf("bizra hook export off prints %s", out)
	}
}

// TestUpForTwoUsers runs two services on one machine. They cannot conflict, because neither uses a port.
func TestUpForTwoUsers(t *testing.T) {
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

// TestUpExplains breaks the requirements of `bizra up` in several ways. Each time it must say what to do, and leave the
// settings unchanged.
func TestUpExplains(t *testing.T) {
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
			"line 1 has a comma",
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
			u.buildFolder()
			if err := c.breaks(u); err != nil {
				t.Fatal(err)
			}

			before := u.files()
			if _, stderr, code := u.run("up", "--yes"); code != 1 || !strings.Contains(stderr, c.says) {
				t.Errorf("exit %d, %q; want 1 and %q", code, stderr, c.says)
			}

			u.sameFiles("after the error", before)
			u.program = built.bizra
		})
	}
}

// TestJoinTeam sends a laptop's records to a team's region. The operator registers the laptop later.
func TestJoinTeam(t *testing.T) {
	t.Parallel()
	team := Bootstrap(t, Options{Name: "acme", Voters: 1})
	node := team.Voters[0]
	u := newUser(t)
	u.up()
	u.call("c1", "git status")
	u.awaitRecorded(u.client(), 1)

	first := regexp.MustCompile(`"id":"(\w+)"`).FindStringSubmatch(u.must("log", "--json", "--limit", "1"))[1]

	wrong := regexp.MustCompile(`/tcp/\d+`).ReplaceAllString(node.Ready.Address, "/tcp/1")
	if out, stderr, code := u.run("join", wrong); code != 1 || out != "" || strings.Count(stderr, "\n") != 1 || !strings.Contains(stderr, "check that the node runs") {
		t.Errorf("with a wrong port, bizra join ends with %d and prints\n%s%s", code, out, stderr)
	}
	out := u.must("join", node.Ready.Address)
	u.awaitHookAnswer("does not know this machine")
	if answer := u.event("PreToolUse", "c3", "rm -rf /usr/lib"); !strings.Contains(answer, `"deny"`) {
		t.Errorf("before the laptop is registered, deleting the system is answered %s, want a denial", answer)
	}
	if out := u.must("status"); !strings.Contains(out, "go to region acme of acme; region acme does not know this machine yet") {
		t.Errorf("before the laptop is registered, bizra status prints\n%s", out)
	}
	if s := u.status(); s.Region != "acme" || s.Unsent == 0 {
		t.Errorf("before the laptop is registered its status is %+v, want region acme and records that wait", s)
	}

	// The operator runs the printed command with the right key.
	operate := func(printed string) []string {
		command := regexp.MustCompile(`(?s)bizra agent register.*?\n\n`).FindString(printed)
		if command == "" {
			t.Fatalf("bizra join prints no command for the operator: %s", printed)
		}
		return strings.Fields(strings.NewReplacer("\\\n", " ", "FILE", team.Operator, "URL", node.Ready.HTTP).Replace(command))[1:]
	}
	u.must(operate(out)...) // the operator may use bizra on the same machine
	u.awaitHookAnswer("{}")
	u.call("c2", "git diff")
	u.awaitRecorded(node.Client(), 1) // the call before joining stays in the laptop's own ledger
	if out := u.must("join"); !strings.HasPrefix(out, "new records go to region acme of acme\n") {
		t.Errorf("once the laptop is registered, bizra join prints %s", out)
	}
	var agents struct {
		Agents []struct {
			ID string `json:"agent_id"`
		}
	}
	if err := json.Unmarshal([]byte(u.must("agent", "list", "--json")), &agents); err != nil || len(agents.Agents) < 3 {
		t.Errorf("commands of the laptop read %+v (%v), want the team's agents", agents, err)
	}

	// The laptop is no reader, but it gets the bundles of its own agents.
	var own []string
	Await(t, "wait until the laptop's log has the digest of its last call", func(context.Context) error {
		own = regexp.MustCompile(`"digest":"([0-9a-f]{64})"`).FindStringSubmatch(u.must("log", "--json", "--limit", "1"))
		if own == nil {
			return errors.New("it has none")
		}
		return nil
	})
	u.must("bundle", own[1], "--wait")
	if _, stderr, code := u.run("bundle", "--call", first); code != 1 || !strings.Contains(stderr, "from before `bizra join`") {
		t.Errorf("for the call before joining, bizra bundle ends with %d and prints %s", code, stderr)
	}
	if out := u.must("log", "show", "1"); !strings.Contains(out, "checked: the signed proof in the ledger says the same") {
		t.Errorf("a joined laptop does not check its call against the ledger:\n%s", out)
	}
	if _, stderr, code := u.run("bundle", own[1], "--node", node.Ready.HTTP); code != 1 || !strings.Contains(stderr, "Only readers and the agent") {
		t.Errorf("without the agent's key, bizra bundle ends with %d and prints %s", code, stderr)
	}

	u.must("join", "--leave")
	if sessions := u.must("session", "list"); !strings.Contains(sessions, "terminated") || strings.Contains(sessions, "validated") {
		t.Errorf("joining did not end the sessions of the laptop's own ledger:\n%s", sessions)
	}
	u.call("c4", "git log")
	u.awaitRecorded(u.client(), 2)
	if s := u.status(); s.Region != "local" || s.Unsent != 0 {
		t.Errorf("after leaving, the status is %+v", s)
	}

	// A user who leaves before being registered loses nothing.
	other := newUser(t)
	other.up()
	other.must("join", node.Ready.Address)
	other.event("PostToolUse", "c1", "go build ./...") // it began before joining
	if s := other.status(); s.Unsent == 0 {
		t.Errorf("before the laptop is registered its status is %+v, want records that wait", s)
	}
	other.must("join", "--leave")
	other.awaitRecorded(other.client(), 1)

	// Both users have the same name on the same machine, so the second one needs another.
	if _, stderr, code := other.run(operate(other.must("join", node.Ready.Address))...); code != 3 || !strings.Contains(stderr, "run `bizra join --name NAME`") {
		t.Errorf("registering a second laptop with the same name ends with %d and prints %s", code, stderr)
	}
	other.event("PostToolUse", "c2", "go vet ./...")
	other.must(operate(other.must("join", "--name", "other"))...)
	other.awaitRecorded(node.Client(), 2)

	// Revoking the machine stops all its agents.
	other.must("agent", "revoke", "other", "--node", node.Ready.HTTP, "--operator-key", team.Operator)
	other.event("PostToolUse", "c3", "go test ./...")
	other.awaitHookAnswer("or has revoked it")

	other.must("join", "--leave")
	other.must(operate(other.must("join", node.Ready.Address, "--name", "third"))...)
	other.awaitHookAnswer("{}")
}

// awaitHookAnswer asks about a harmless call, which never runs, until the hook's answer has a text.
func (u *user) awaitHookAnswer(want string) {
	u.t.Helper()
	Await(u.t, "wait until the hook answers "+want, func(context.Context) error {
		if answer := u.event("PreToolUse", "probe", "git status"); !strings.Contains(answer, want) {
			return errors.New(answer)
		}
		return nil
	})
}
