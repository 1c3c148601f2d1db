package e2e

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/sdk/go/client"
)

// user is a person with a separate home, on a machine without a service manager for them.
type user struct {
	t        *testing.T
	home     string
	program  string // bizra, as the user built it
	settings string // of Claude Code
	before   string // text of the settings as the user wrote it
	env      []string
	mode     string // Claude Code's permission mode; "": default
}

// claudeSettings has unusual formatting, which bizra must keep.
const claudeSettings = "{\n\t\"model\":   \"opus\",\n  \"hooks\": {\"Stop\": [ {\"hooks\": [{\"type\": \"command\", \"command\": \"say done\"}]} ]}\n}"

// newUser creates a user of Claude Code and Gemini CLI.
func newUser(t *testing.T) *user {
	t.Helper()
	home, err := os.MkdirTemp("", "u") //nolint:usetesting // short, because it contains a socket
	if err != nil {
		t.Fatal(err)
	}

	u := &user{
		t:        t,
		home:     home,
		program:  builtPrograms(t).bizra,
		settings: filepath.Join(home, ".claude", "settings.json"),
		before:   claudeSettings,
	}
	t.Cleanup(func() {
		u.run("down", "--purge", "--yes")
		if err := os.RemoveAll(home); err != nil {
			t.Error(err)
		}
	})

	for path, text := range map[string]string{
		u.settings: u.before,
		filepath.Join(home, ".gemini", "settings.json"): "",
	} {
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if text == "" {
			continue
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	return u
}

// command returns a command that runs as this user.
func (u *user) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	c := exec.CommandContext(ctx, program, args...)
	c.Dir = u.home
	c.Env = []string{
		"HOME=" + u.home, "PATH=/usr/bin:/bin", "TMPDIR=" + os.TempDir(), coverageDir + "=" + os.Getenv(coverageDir),
	}
	c.Env = append(c.Env, u.env...)
	return c
}

// run runs bizra without a terminal.
func (u *user) run(args ...string) (stdout, stderr string, code int) {
	u.t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(u.t.Context()), Patience)
	defer cancel()
	c := u.command(ctx, u.program, args...)
	var out, errOut bytes.Buffer
	c.Stdout, c.Stderr = &out, &errOut
	if err := c.Run(); c.ProcessState == nil || ctx.Err() != nil {
		u.t.Fatalf("bizra %s: %v\n%s%s", strings.Join(args, " "), err, out.String(), errOut.String())
	}
	return out.String(), errOut.String(), c.ProcessState.ExitCode()
}

func (u *user) mustRun(args ...string) string {
	u.t.Helper()
	stdout, stderr, code := u.run(args...)
	if code != 0 {
		log, _ := os.ReadFile(filepath.Join(u.home, ".bizra", "service.log"))
		u.t.Fatalf("bizra %s: exit %d\n%s%s\nthe service's log: %s", strings.Join(args, " "), code, stdout, stderr, log)
	}
	return stdout
}

// up runs `bizra up --yes` with the programs already in place. Copying and syncing them for each test would stall the
// disk.
func (u *user) up() {
	u.t.Helper()
	u.placePrograms(filepath.Join(u.home, ".bizra", "bin"))
	u.mustRun("up", "--yes")
}

// readFiles returns the content of every file in the home, except bizra's own.
func (u *user) readFiles() map[string]string {
	u.t.Helper()
	all := map[string]string{}
	err := filepath.WalkDir(u.home, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if d.Name() == ".bizra" {
				return filepath.SkipDir
			}
			all[path] = "a folder"
			return nil
		}

		text, err := os.ReadFile(path)
		all[path] = string(text)
		return err
	})
	if err != nil {
		u.t.Fatal(err)
	}
	return all
}

func (u *user) expectFiles(what string, want map[string]string) {
	u.t.Helper()
	got := u.readFiles()
	for path, text := range want {
		if got[path] != text {
			u.t.Errorf("%s: %s is %q, want %q", what, path, got[path], text)
		}
	}

	for path := range got {
		if _, known := want[path]; !known {
			u.t.Errorf("%s: there is %s, which was not there before", what, path)
		}
	}
}

// hookOf returns the hook for an event from the settings of Claude Code, and the event.
func (u *user) hookOf(name, call, command string) (hook string, event []byte) {
	u.t.Helper()
	text, err := os.ReadFile(u.settings)
	if err != nil {
		u.t.Fatal(err)
	}

	var settings struct {
		Hooks map[string][]struct{ Hooks []struct{ Command string } }
	}
	if err := json.Unmarshal(text, &settings); err != nil || len(settings.Hooks[name]) == 0 {
		u.t.Fatalf("no hook for %s (%v) in %s", name, err, text)
	}

	event, err = json.Marshal(map[string]any{
		"session_id":      "s1",
		"transcript_path": filepath.Join(u.home, "s1.jsonl"),
		"cwd":             u.home,
		"permission_mode": cmp.Or(u.mode, "default"),
		"hook_event_name": name,
		"tool_name":       "Bash",
		"tool_use_id":     call,
		"tool_input":      map[string]string{"command": command},
		"tool_response":   map[string]any{"stdout": "ok"},
	})
	if err != nil {
		u.t.Fatal(err)
	}
	return settings.Hooks[name][0].Hooks[0].Command, event
}

// runHook runs the hook for an event.
func (u *user) runHook(name, call, command string) string {
	u.t.Helper()
	ctx, cancel := context.WithTimeout(u.t.Context(), Patience)
	defer cancel()

	hook, event := u.hookOf(name, call, command)
	c := u.command(ctx, "/bin/sh", "-c", hook)
	c.Stdin = bytes.NewReader(event)
	out, err := c.CombinedOutput()
	if err != nil {
		u.t.Fatalf("the hook for %s of %q: %v\n%s", name, command, err, out)
	}
	return string(out)
}

// awaitService returns the service's answer to a call, while bizra-guard is away. A hook gives the service only a
// second to take a call, which a busy machine may miss.
func (u *user) awaitService(call, command string) (answer string) {
	u.t.Helper()
	hook, event := u.hookOf("PreToolUse", call, command)
	Await(u.t, "wait for the service to take a call", func(ctx context.Context) error {
		c := u.command(ctx, "/bin/sh", "-c", hook)
		c.Stdin = bytes.NewReader(event)
		out, err := c.CombinedOutput()
		if answer = string(out); err != nil && !strings.Contains(answer, "bizra-guard") {
			u.t.Fatalf("the hook for %q: %v\n%s", command, err, out)
		}
		return err
	})

	return answer
}

// call runs the hooks of a complete tool call that is allowed.
func (u *user) call(id, command string) {
	u.t.Helper()
	for _, event := range []string{"PreToolUse", "PostToolUse"} {
		if answer := u.runHook(event, id, command); strings.TrimSpace(answer) != "{}" {
			u.t.Fatalf("%s of %q was answered %s, want {}", event, command, answer)
		}
	}
}

// client returns a client of the user's service.
func (u *user) client() *client.Client {
	u.t.Helper()
	return Client(u.t, []string{"unix://" + filepath.Join(u.home, ".bizra", "node.sock")})
}

// workstation is the output of `bizra status --json`.
type workstation struct {
	PID     int
	Region  string
	Entries int64
	Unsent  int
	Refused int
}

func (u *user) status() (s workstation) {
	u.t.Helper()
	if err := json.Unmarshal([]byte(u.mustRun("status", "--json")), &s); err != nil {
		u.t.Fatal(err)
	}
	return s
}

// awaitRecorded waits until the region has recorded exactly this number of calls.
func (u *user) awaitRecorded(c *client.Client, calls int) {
	u.t.Helper()
	awaitCalls(u.t, c, calls)
	if s := u.status(); s.Refused != 0 {
		u.t.Errorf("the region refused %d records", s.Refused)
	}
}

func awaitCalls(t testing.TB, c *client.Client, calls int) {
	t.Helper()
	Await(t, fmt.Sprintf("wait until %d calls are recorded", calls), func(ctx context.Context) error {
		sessions, err := c.Sessions(ctx, "", 0)
		if err != nil {
			return err
		}

		found := 0
		for _, s := range sessions.Sessions {
			history, err := c.History(ctx, s.ID, 0, 0)
			if err != nil {
				return err
			}
			for _, n := range history.Nodes {
				if n.State == "computing" {
					found++
				}
			}
		}

		if found != calls {
			return fmt.Errorf("%d so far", found)
		}
		return nil
	})
}

// useBuildDir copies the programs into a folder like that of a clone after the build, and makes the user use them.
func (u *user) useBuildDir() string {
	u.t.Helper()
	dir := filepath.Join(u.t.TempDir(), "clone", "bin")
	u.placePrograms(dir)
	u.program = filepath.Join(dir, "bizra")
	return filepath.Dir(dir)
}

// placePrograms links or copies the programs into a folder.
func (u *user) placePrograms(dir string) {
	u.t.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		u.t.Fatal(err)
	}

	for _, from := range []string{builtPrograms(u.t).bizra, builtPrograms(u.t).hook, builtPrograms(u.t).guard} {
		if err := os.Link(from, filepath.Join(dir, filepath.Base(from))); err != nil && !errors.Is(err, fs.ErrExist) {
			text, rerr := os.ReadFile(from)
			if err := errors.Join(rerr, os.WriteFile(filepath.Join(dir, filepath.Base(from)), text, 0o700)); err != nil { // must be executable
				u.t.Fatal(err)
			}
		}
	}
}
