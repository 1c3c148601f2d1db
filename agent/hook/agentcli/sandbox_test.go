package agentcli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSandbox(t *testing.T) {
	const on, off, full = `{"sandbox": {"enabled": true}}`, `{"sandbox": {"enabled": false}}`, `sandbox_mode = "danger-full-access"`
	type files = map[string]string
	for _, c := range []struct {
		cli, variable, want string
		files               files
	}{
		{Claude, "", "off by default", files{".claude/settings.json": "{"}},
		{Claude, "", "on: ", files{".claude/settings.json": on, "shop/.claude/settings.json": `{"sandbox": {}}`}},
		{Claude, "", "off: ", files{"shop/.claude/settings.json": on, "shop/.claude/settings.local.json": off}},
		{Claude, "", "on: ", files{"shop/.claude/settings.local.json": off, "machine/managed-settings.json": on}},
		{Codex, "", "on by default", files{".codex/config.toml": "# " + full + "\n[profiles.wild]\n" + full}},
		{Codex, "", "off: ", files{".codex/config.toml": "profile = 'wild'\n[profiles.wild]\n" + full}},
		{Codex, "", "off: ", files{".codex/config.toml": `default_permissions = ":danger-full-access"`}},
		{Codex, "", "on by default", files{"shop/.codex/config.toml": full}},
		{
			Codex, "", "off: ",
			files{
				"shop/.codex/config.toml": full,
				".codex/config.toml":      "[projects.\"HOME/shop\"]\ntrust_level = \"trusted\"",
			},
		},
		{
			Codex, "", "on: ",
			files{".codex/config.toml": full, "machine/managed_config.toml": `sandbox_mode = "read-only"`},
		},
		{Gemini, "", "on: ", files{".gemini/settings.json": `{"tools": {"sandbox": "docker"}} // mine`}},
		{
			Gemini, "GEMINI_SANDBOX=0", "off: $GEMINI_SANDBOX",
			files{"machine/settings.json": `{"tools": {"sandbox": true}}`},
		},
		{
			Gemini, "", "on: ",
			files{"shop/.gemini/settings.json": `{"tools": {"sandbox": false}, "security": {"toolSandboxing": true}}`},
		},
		{Qwen, "QWEN_SANDBOX=podman", "on: $QWEN_SANDBOX", nil},
		{Copilot, "", "on: ", files{".copilot/settings.json": on}},
		{OpenCode, "", "not supported", nil},
	} {
		home, cli := t.TempDir(), Lookup(c.cli)
		cli.ManagedHook = filepath.Join(home, "machine", filepath.Base(cli.ManagedHook))
		for name, text := range c.files {
			path := filepath.Join(home, name)
			if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, []byte(strings.ReplaceAll(text, "HOME", home)), 0o600); err != nil {
				t.Fatal(err)
			}
		}

		name, value, _ := strings.Cut(c.variable, "=")
		got := cli.Sandbox(Env{Home: home, Getenv: func(n string) string { return files{name: value}[n] }}, filepath.Join(home, "shop"))
		if !strings.HasPrefix(got.Text, c.want) || got.On != strings.HasPrefix(c.want, "on") || got.On != (got.Advice == "") {
			t.Errorf("%s with %v %s: %+v, want %q, and advice unless it is on", c.cli, c.files, c.variable, got, c.want)
		}
	}
}

// FuzzSandbox: a cloned project brings its own settings.
func FuzzSandbox(f *testing.F) {
	f.Add(`{"sandbox": {"enabled": true}} // on`)
	f.Add("profile = 'a'\n[profiles.\"a\"]\nsandbox_mode = \"danger-full-access\"")
	f.Fuzz(func(t *testing.T, text string) {
		dir := t.TempDir()
		for _, name := range []string{"settings.json", "config.toml"} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}

		for _, c := range All() {
			if got := c.Sandbox(Env{Home: dir, Getenv: func(name string) string {
				return map[string]string{"CLAUDE_CONFIG_DIR": dir, "CODEX_HOME": dir}[name]
			}}, dir); got.Text == "" || got.On != (got.Advice == "") {
				t.Errorf("%s: %+v, want a text, and advice unless it is on", c.Name, got)
			}
		}
	})
}
