package agentcli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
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
	"hooks on one line":  `{"hooks": {"Stop": [{"hooks": [{"type": "command", "command": "beep"}]}]}, "z": 1}`,
	"windows lines":      "{\r\n  \"model\": \"opus\"\r\n}\r\n",
	"an odd member name": "{\n  \"a\\u0062 \\\"c\": 1e5\n}\n",
}

func testHook(t *testing.T) Hook {
	return Hook{Env: Env{Home: t.TempDir()}, Program: "/home/ada's/.bizra/bin/bizra-hook"}
}

func apply(t *testing.T, p *Plan, err error) *Plan {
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

func TestInstallAndUninstall(t *testing.T) {
	t.Setenv("PATH", "") // no CLI is run
	for _, c := range All() {
		installed := 0
		for name, before := range userSettings {
			h := testHook(t)
			at, err := c.where(h)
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
				continue // see TestSettingsThatTheCLIIgnores
			}

			installed++
			p, err := c.PlanInstall(t.Context(), h)
			if err != nil || p.Empty() || !strings.Contains(p.Diff(), "+++ "+path) {
				t.Fatalf("%s, %s: the first plan is %+v, %v", c.Name, name, p, err)
			}

			apply(t, p, nil)
			after, err := os.ReadFile(path)
			if err != nil || strings.Count(string(after), programMark) < max(1, len(c.events)) {
				t.Fatalf("%s, %s: installed: %v\n%s", c.Name, name, err, after)
			}

			for _, word := range strings.Fields(before) {
				if word = strings.Trim(word, ",{}[]"); !strings.Contains(string(after), word) {
					t.Errorf("%s, %s: %q is gone from\n%s", c.Name, name, word, after)
				}
			}

			if filepath.Ext(at) == ".json" && plainJSON(string(after)) == "" {
				t.Errorf("%s, %s: the CLI cannot read\n%s", c.Name, name, after)
			}
			if again, err := c.PlanInstall(t.Context(), h); err != nil || !again.Empty() {
				t.Errorf("%s, %s: installed twice: %v\n%s", c.Name, name, err, again.Diff())
			}

			p, err = c.PlanUninstall(h)
			apply(t, p, err)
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

// TestSettingsThatTheCLIIgnores: an agent CLI that cannot read its settings runs without any hook. So the hook is not
// added to such a file, but it can be removed from one. The table shows what the versions in docs/guides/hooks.md do.
func TestSettingsThatTheCLIIgnores(t *testing.T) {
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
		h, c := testHook(t), Lookup(test.cli)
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
		apply(t, p, err)
		write("// mine\n" + p.Changes[0].After[:len(p.Changes[0].After)-2] + ",}")
		if p, err := c.PlanInstall(t.Context(), h); err == nil {
			t.Errorf("%s ignores the file with the hook, and the plan is %+v", c.Title, p)
		}
		p, err = c.PlanUninstall(h)
		apply(t, p, err)
		if text, err := os.ReadFile(path); strings.Contains(string(text), programMark) {
			t.Errorf("%s: the hook is still there: %v\n%s", c.Title, err, text)
		}
	}
}

// TestSettingsThatClaudeCodeRefuses replaces `claude` with a program that prints what version 2.1.353 says about
// settings.
func TestSettingsThatClaudeCodeRefuses(t *testing.T) {
	h, c := testHook(t), Lookup(Claude)
	path, bin := filepath.Join(c.folder(h.Env), "settings.json"), t.TempDir()
	t.Setenv("PATH", bin+string(filepath.ListSeparator)+os.Getenv("PATH"))
	if err := errors.Join(os.Mkdir(filepath.Dir(path), 0o700), os.WriteFile(path, []byte("{}"), 0o600)); err != nil {
		t.Fatal(err)
	}

	for says, refused := range map[string]bool{
		path + " › model: Expected string, but received number":                                         true,
		path + " › permissions.defaultMode: Invalid value. Expected one of: \"acceptEdits\"":            true,
		path + " › permissions.allow: Non-string value in allow array was removed":                      false,
		path + " › permissions.allow: Invalid permission rule \"Foo((\" was skipped: Malformed rule":    false,
		path + " › hooks.Stop.0.hooks.0: Invalid command hook (command: Invalid input); entry ignored.": false,
		"/shop/.claude/settings.json › model: Expected string, but received number":                     false,
	} {
		script := "#!/bin/sh\n[ \"$1\" = doctor ] && cat <<'END'\nInvalid settings\n- " + says + "\nEND\nexit 1\n"
		if err := os.WriteFile(filepath.Join(bin, "claude"), []byte(script), 0o700); err != nil {
			t.Fatal(err)
		}
		if _, err := c.PlanInstall(t.Context(), h); (err != nil) != refused || refused && !strings.Contains(err.Error(), "ignores the whole file") {
			t.Errorf("Claude Code says %q: the plan ends with %v", says, err)
		}
	}
}

// TestClaudeCodeIsAskedOnce: `claude doctor` takes more than a second, and each `bizra status` makes a plan.
func TestClaudeCodeIsAskedOnce(t *testing.T) {
	h := testHook(t)
	c := Lookup(Claude)
	bin := t.TempDir()
	h.Home = t.TempDir()
	path, asked := filepath.Join(c.folder(h.Env), "settings.json"), filepath.Join(bin, "asked")
	t.Setenv("PATH", bin)
	if err := errors.Join(os.Mkdir(filepath.Dir(path), 0o700), os.WriteFile(filepath.Join(bin, "claude"), []byte("#!/bin/sh\necho fine; printf x >>"+asked), 0o700)); err != nil {
		t.Fatal(err)
	}

	for _, step := range []struct{ settings, want string }{{"{}", "x"}, {"{}", "x"}, {`{"model":"a"}`, "xx"}} {
		err := os.WriteFile(path, []byte(step.settings), 0o600)
		_, errPlan := c.PlanInstall(t.Context(), h)
		if got, errRead := os.ReadFile(asked); errors.Join(err, errPlan, errRead) != nil || string(got) != step.want {
			t.Errorf("with the settings %s, Claude Code was asked %d times (%v), want %d",
				step.settings, len(got), errors.Join(err, errPlan, errRead), len(step.want))
		}
	}
}

// TestHookOfAnotherHome: a trial with its own home changes nothing about the hook that guards the user, unless its
// program is gone.
func TestHookOfAnotherHome(t *testing.T) {
	t.Setenv("PATH", "") // no CLI is run
	for _, c := range All() {
		h, trial := testHook(t), testHook(t)
		trial.Env = h.Env
		for _, home := range []*Hook{&h, &trial} {
			home.Home = filepath.Join(t.TempDir(), `ada's "home"`)
			home.Program = filepath.Join(home.Home, "bin", programMark)
			if err := errors.Join(os.MkdirAll(filepath.Dir(home.Program), 0o700), os.WriteFile(home.Program, nil, 0o700)); err != nil {
				t.Fatal(err)
			}
		}

		p, err := c.PlanInstall(t.Context(), h)
		apply(t, p, err)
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
		apply(t, p, err)
		if p, err := c.PlanInstall(t.Context(), trial); err != nil || !p.Empty() {
			t.Errorf("%s: the hook did not replace one without its program: %v", c.Title, err)
		}
	}
}

// TestUninstallDistrusts removes what Codex recorded about the hook's entries, and nothing else.
func TestUninstallDistrusts(t *testing.T) {
	t.Setenv("PATH", "") // Codex is not run
	h, c := testHook(t), Lookup(Codex)
	folder := c.folder(h.Env)
	hooks, config := filepath.Join(folder, "hooks.json"), filepath.Join(folder, "config.toml")
	if err := os.Mkdir(folder, 0o700); err != nil {
		t.Fatal(err)
	}

	write := func(path, text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	record := func(event string, entry int) string {
		return fmt.Sprintf("\n[hooks.state.\"%s:%s:%d:0\"]\nenabled = true\ntrusted_hash = \"sha256:9d61\"\n",
			hooks, event, entry)
	}
	for name, test := range map[string]struct{ hooks, before, ours, after string }{
		"only ours": {
			"", "model = \"o\"\n", "\n[hooks.state]\n" + record("pre_tool_use", 0) + record("session_end", 0), "",
		},
		"others before": {
			`{"hooks": {"PreToolUse": [{"hooks": [{"type": "command", "command": "./check.sh"}]}]}}`,
			"model = \"o\"\n" + record("pre_tool_use", 0), record("pre_tool_use", 1) + record("stop", 0), "",
		},
		"others after": {
			"", "", strings.TrimPrefix(record("pre_tool_use", 0), "\n"),
			"\n[projects.\"/shop\"]\ntrust_level = \"trusted\"\n",
		},
		"a note in ours": {"", "model = \"o\"\n" + record("stop", 0) + "# mine\n", "", ""},
	} {
		_ = os.Remove(hooks)
		if test.hooks != "" {
			write(hooks, test.hooks)
		}

		p, err := c.PlanInstall(t.Context(), h)
		apply(t, p, err)
		write(config, test.before+test.ours+test.after)
		p, err = c.PlanUninstall(h)
		apply(t, p, err)
		want := test.before + strings.TrimPrefix(test.after, "\n")
		if got, err := os.ReadFile(config); err != nil || string(got) != want {
			t.Errorf("%s: %v: config.toml is\n%s\nwant\n%s", name, err, got, want)
		}
	}
}
