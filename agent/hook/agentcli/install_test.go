package agentcli

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// userSettings are settings of real users. Installing and removing the hook must not change them.
var userSettings = map[string]string{
	"empty object":      "{}\n",
	"one line":          `{"model": "opus"}`,
	"no newline at end": "{\n  \"model\": \"opus\"\n}",
	"tabs":              "{\n\t\"model\": \"opus\",\n\t\"env\": {\n\t\t\"A\": \"1\"\n\t}\n}\n",
	"comments":          "// mine\n{\n  \"model\": \"opus\" // the best\n  /* no more */\n}\n",
	"only hooks":        "{\n  \"hooks\": {\n    \"Stop\": [{\"hooks\": [{\"type\": \"command\", \"command\": \"beep\"}]}]\n  }\n}\n",
	"other hooks": `{
  "hooks": {
    "PreToolUse": [
      {"matcher": "Bash", "hooks": [{"type": "command", "command": "./check.sh"}]} // keep
    ],
    "BeforeTool": [{"matcher": "x", "hooks": [{"type": "command", "command": "./check.sh"}]}],
    "Notification": [{"hooks": [{"type": "command", "command": "beep"}]}]
  },
  "model": "opus"
}
`,
	"hooks on one line": `{"hooks": {"Stop": [{"hooks": [{"type": "command", "command": "beep"}]}]}, "z": 1}`,
	"windows lines":     "{\r\n  \"model\": \"opus\"\r\n}\r\n",
	"an odd field name": "{\n  \"a\\u0062 \\\"c\": 1e5\n}\n",
}

func newTestHook(t *testing.T) Hook {
	return Hook{Env: Env{Home: t.TempDir()}, Program: "/home/ada's/.bizra/bin/bizra-hook"}
}

func mustApply(t *testing.T, p *Plan, err error) *Plan {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	p.Trust = false // Codex is not asked in tests; `make check-agent-clis` does
	if err := p.Apply(t.Context()); err != nil {
		t.Fatal(err)
	}
	return p
}

func TestInstall_UninstallRestoresSettings(t *testing.T) {
	t.Setenv("PATH", "") // no CLI is run
	for _, c := range All() {
		installed := 0
		for name, before := range userSettings {
			h := newTestHook(t)
			at, err := c.hookSettingsPath(h)
			if err != nil {
				t.Fatal(err)
			}
			if files, _ := c.hookFiles(h); !files[0].shared {
				before = "" // the file has only the hook
			}

			path := at
			if before != "" {
				if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path, []byte(before), 0o640); err != nil {
					t.Fatal(err)
				}
			}

			if _, err := c.readSettings(before); before != "" && err != nil {
				continue // see TestInstall_RejectsSettingsThatCLIIgnores
			}

			installed++
			p, err := c.PlanInstall(t.Context(), h)
			if err != nil || p.IsEmpty() || !strings.Contains(p.Diff(), "+++ "+path) {
				t.Fatalf("%s, %s: the first plan is %+v, %v", c.Name, name, p, err)
			}

			mustApply(t, p, nil)
			after, err := os.ReadFile(path)
			if err != nil || strings.Count(string(after), programMark) < max(1, len(c.events)) {
				t.Fatalf("%s, %s: installed: %v\n%s", c.Name, name, err, after)
			}

			for _, word := range strings.Fields(before) {
				if word = strings.Trim(word, ",{}[]"); !strings.Contains(string(after), word) {
					t.Errorf("%s, %s: %q is gone from\n%s", c.Name, name, word, after)
				}
			}

			if filepath.Ext(at) == ".json" && toStrictJSON(string(after)) == "" {
				t.Errorf("%s, %s: the CLI cannot read\n%s", c.Name, name, after)
			}
			if again, err := c.PlanInstall(t.Context(), h); err != nil || !again.IsEmpty() {
				t.Errorf("%s, %s: installed twice: %v\n%s", c.Name, name, err, again.Diff())
			}

			p, err = c.PlanUninstall(h)
			mustApply(t, p, err)
			last, err := os.ReadFile(path)
			if before == "" && !os.IsNotExist(err) || string(last) != before {
				t.Errorf("%s, %s: after the hook came and went, the file is\n%s\nbefore it was\n%s",
					c.Name, name, last, before)
			}
			if left, _ := filepath.Glob(path + ".*"); len(left) > 0 {
				t.Errorf("%s, %s: %v was left", c.Name, name, left)
			}
		}

		if installed < 2 {
			t.Errorf("%s accepts %d of the settings", c.Name, installed)
		}
	}
}

// TestInstall_RejectsSettingsThatCLIIgnores: an agent CLI that cannot read its settings runs without any hook. So the
// hook is not added to such a file, but it can be removed from one. The table shows what the versions in
// docs/agents/hooks.md do.
func TestInstall_RejectsSettingsThatCLIIgnores(t *testing.T) {
	t.Setenv("PATH", "") // no CLI is run
	const comment, mark = "{\n  // mine\n}", "\ufeff{}"
	for _, test := range []struct {
		cli, text, want string // without want, the CLI accepts the text
	}{
		{Claude, "{\n  \"model\": \"opus\",\n}", "line 2 has a trailing comma before }"},
		{Claude, "{\"permissions\": {\"allow\": [\"Read\",]}}", "line 1 has a trailing comma before ]"},
		{Claude, comment, "line 2 contains a comment"},
		{Claude, "{} /* mine */", "line 1 contains a comment"},
		{Claude, "{\"model\": }", "invalid JSON on line 1"},
		{Claude, mark, ""},
		{Claude, "{\"a\": \"// ,}\"}", ""},
		{Codex, "{\"description\": \"mine\",}", "comma"},
		{Codex, comment, "comment"},
		{Codex, mark, "byte order mark"},
		{Codex, "{\"model\": \"o\"}", "it contains the field \"model\""},
		{Codex, "{\"description\": \"mine\"}", ""},
		{Gemini, "{\"model\": {},}", "comma"},
		{Gemini, comment, ""},
		{Gemini, mark, "byte order mark"},
		{Qwen, "{\"model\": {},}", "comma"},
		{Qwen, comment, ""},
		{Qwen, mark, "byte order mark"},
	} {
		h, c := newTestHook(t), Lookup(test.cli)
		h.Project = t.TempDir() // the hook for a user of Gemini CLI has a file of its own
		path := filepath.Join(h.Project, filepath.FromSlash(c.ProjectHook))
		write := func(text string) {
			t.Helper()
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		write(test.text)
		_, err := c.PlanInstall(t.Context(), h)
		if (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s with %q: %v, want %q", c.Title, test.text, err, test.want)
		}
		if test.want == "" {
			continue
		}

		// The same fault comes after the installation.
		write("{}")
		p, err := c.PlanInstall(t.Context(), h)
		mustApply(t, p, err)
		write("// mine\n" + p.Changes[0].After[:len(p.Changes[0].After)-2] + ",}")
		if p, err := c.PlanInstall(t.Context(), h); err == nil {
			t.Errorf("%s ignores the file with the hook, and the plan is %+v", c.Title, p)
		}
		p, err = c.PlanUninstall(h)
		mustApply(t, p, err)
		if text, err := os.ReadFile(path); strings.Contains(string(text), programMark) {
			t.Errorf("%s: the hook is still there: %v\n%s", c.Title, err, text)
		}
	}
}

// TestInstall_KeepsHookOfAnotherHome: a trial with its own home changes nothing about the hook that guards the user,
// unless its program is gone.
func TestInstall_KeepsHookOfAnotherHome(t *testing.T) {
	t.Setenv("PATH", "") // no CLI is run
	for _, c := range All() {
		h, trial := newTestHook(t), newTestHook(t)
		trial.Env = h.Env
		for _, home := range []*Hook{&h, &trial} {
			home.Home = filepath.Join(t.TempDir(), `ada's "home"`)
			home.Program = filepath.Join(home.Home, "bin", programMark)
			if err := errors.Join(os.MkdirAll(filepath.Dir(home.Program), 0o700), os.WriteFile(home.Program, nil, 0o700)); err != nil {
				t.Fatal(err)
			}
		}

		p, err := c.PlanInstall(t.Context(), h)
		mustApply(t, p, err)
		_, errIn := c.PlanInstall(t.Context(), trial)
		_, errOut := c.PlanUninstall(trial)
		for _, err := range []error{errIn, errOut} {
			if other, ok := errors.AsType[*OtherHomeError](err); !ok || other.Home != h.Home {
				t.Errorf("%s: with the hook of %s, the plan of another home ends with %v", c.Title, h.Home, err)
			}
		}

		if err := os.Remove(h.Program); err != nil {
			t.Fatal(err)
		}

		p, err = c.PlanInstall(t.Context(), trial)
		mustApply(t, p, err)
		if p, err := c.PlanInstall(t.Context(), trial); err != nil || !p.IsEmpty() {
			t.Errorf("%s: the hook did not replace one without its program: %v", c.Title, err)
		}
	}
}

// TestHookCommand_FailsClosed runs the commands in the settings with hooks that fail in several ways.
func TestHookCommand_FailsClosed(t *testing.T) {
	for _, c := range []struct {
		name, hook string
		before     int
		after      int
		says       string
	}{
		{"it answers", "cat >/dev/null; echo '{}'", 0, 0, ""},
		{"it blocks", "echo stop >&2; exit 2", ExitBlocked, ExitFailed, "stop\n"},
		{"it crashes", "exit 1", ExitBlocked, ExitFailed, missingText + "\n"},
		{"it is killed", "kill -9 $$", ExitBlocked, ExitFailed, missingText + "\n"},
		{"it is missing", "", ExitBlocked, ExitFailed, missingText + "\n"},
	} {
		h := Hook{Program: filepath.Join(t.TempDir(), "it's bizra-hook")}
		if c.hook != "" {
			if err := os.WriteFile(h.Program, []byte("#!/bin/sh\n"+c.hook+"\n"), 0o755); err != nil { // a program
				t.Fatal(err)
			}
		}

		for event, want := range map[string]int{"PreToolUse": c.before, "Stop": c.after} {
			cmd := exec.Command("sh", "-c", h.command(Lookup(Claude), event))
			var errOut strings.Builder
			cmd.Stderr = &errOut
			err := cmd.Run()
			if code := cmd.ProcessState.ExitCode(); code != want || event == "PreToolUse" && !strings.HasSuffix(errOut.String(), c.says) {
				t.Errorf("%s at %s: exit code %d, want %d: %v %s", c.name, event, code, want, err, errOut.String())
			}
		}
	}
}

// FuzzSettings checks that installing and removing the hook leaves all other settings unchanged.
func FuzzSettings(f *testing.F) {
	for _, text := range userSettings {
		f.Add(text)
	}

	f.Add(`{"hooks":{"PreToolUse":[{"hooks":[{"command":"x"}]},3,null]}}`)
	f.Add("[1 // one\n]")
	f.Add(`{"hooks": { }}`)
	h, c := Hook{Program: "/bin/bizra-hook"}, Lookup(Claude)
	f.Fuzz(func(t *testing.T, text string) {
		if strings.Contains(text, programMark) {
			return
		}

		with, err := c.withHook(text, h)
		if err != nil {
			return
		}
		if toStrictJSON(with) == "" {
			t.Fatalf("%q became %q, which is not valid", text, with)
		}

		without, err := withoutHook(with)
		plain := strings.Join(strings.Fields(toStrictJSON(text)), "")
		empties := strings.Contains(plain, "{}") || strings.Contains(plain, "[]") // these may disappear with the hook
		if err != nil || plain != "" && !empties && !isSameJSON(without, text) {
			t.Fatalf("%q became %q: %v", text, without, err)
		}
	})
}

func TestInstall_RejectsSettingsOfWrongShape(t *testing.T) {
	for text, want := range map[string]string{
		`[]`:                    "not a JSON object",
		`{"hooks":[]}`:          "the hooks field is not an object",
		`{"hooks":{"Stop":{}}}`: "hooks.Stop is not an array",
	} {
		h, c := newTestHook(t), Lookup(Claude)
		writeSettings(t, check.Must(c.hookSettingsPath(h)), text)
		_, err := c.PlanInstall(t.Context(), h)
		wantError(t, err, want+": fix the file")
	}
}

func TestInstall_RejectsManagedHookIfUnsupported(t *testing.T) {
	h, c := newTestHook(t), *Lookup(Claude)
	h.Managed, c.ManagedHook = true, ""
	_, err := c.PlanInstall(t.Context(), h)
	wantError(t, err, "install the hook for each user")
}

func TestInstall_ReportsUnreadableSettings(t *testing.T) {
	h, c := newTestHook(t), Lookup(Qwen) // it has hooks and MCP servers in one file
	plan, err := c.PlanInstall(t.Context(), h)
	check.NoError(t, err, os.MkdirAll(check.Must(c.hookSettingsPath(h)), 0o700))

	check.ErrorIs(t, plan.Apply(t.Context()), syscall.EISDIR)
	_, err = c.PlanInstall(t.Context(), h)
	check.ErrorIs(t, err, syscall.EISDIR)
	check.ErrorIs(t, c.SetMemory(h.Env, "/bin/bizra", "/home", true), syscall.EISDIR)
}

func TestInstall_KeepsSettingsAfterConflictOrFailedBackup(t *testing.T) {
	const planned, edited = `{"model":"opus"}`, `{"model":"haiku"}`
	h, c := newTestHook(t), Lookup(Claude)
	path := check.Must(c.hookSettingsPath(h))
	writeSettings(t, path, planned)
	plan, err := c.PlanInstall(t.Context(), h)
	check.NoError(t, err, os.Mkdir(path+backupSuffix, 0o700))

	for text, want := range map[string]string{edited: "modified concurrently", planned: backupSuffix} {
		writeSettings(t, path, text)
		wantError(t, plan.Apply(t.Context()), want)
		if got := string(check.Must(os.ReadFile(path))); got != text {
			t.Errorf("the settings are %s, want %s", got, text)
		}
	}
}

func TestPlanUninstall_RefusesEntryWithOtherCommand(t *testing.T) {
	h, c := newTestHook(t), Lookup(Claude)
	path := c.userSettingsPath(h.Env)
	shared := `{"hooks": {"Stop": [{"hooks": [{"command": "bizra-hook --cli claude"}, {"command": "./own.sh"}]}]}}`
	check.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(shared), 0o600))

	if _, err := c.PlanUninstall(h); err == nil || !strings.Contains(err.Error(), "needs its own entry") {
		t.Errorf("got the error %v, want the advice to split the entry", err)
	}
}
