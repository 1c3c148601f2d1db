package agentcli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestClaude_InstallRejectsInvalidSettings replaces `claude` with a program that prints what version 2.1.353 says about
// settings.
func TestClaude_InstallRejectsInvalidSettings(t *testing.T) {
	h, c := newTestHook(t), Lookup(Claude)
	path, bin := filepath.Join(c.settingsDir(h.Env), "settings.json"), t.TempDir()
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

// TestClaude_CachesSettingsCheck: `claude doctor` takes more than a second, and each `bizra status` makes a plan.
func TestClaude_CachesSettingsCheck(t *testing.T) {
	h := newTestHook(t)
	c := Lookup(Claude)
	bin := t.TempDir()
	h.Home = t.TempDir()
	path, asked := filepath.Join(c.settingsDir(h.Env), "settings.json"), filepath.Join(bin, "asked")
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
