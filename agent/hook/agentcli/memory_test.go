package agentcli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSetMemory(t *testing.T) {
	const others = "{\n  \"mcpServers\": {\n    \"db\": {\"command\": \"cat\"}\n  }\n}\n"
	for _, c := range []struct{ cli, file, before string }{
		{Claude, ".claude.json", ""},
		{Claude, ".claude.json", "{\n  \"userID\": \"1\"\n}"},
		{Claude, ".claude.json", others},
		{Codex, ".codex/config.toml", ""},
		{Codex, ".codex/config.toml", "model = \"m\""},
		{Gemini, ".gemini/settings.json", "// mine\n" + others},
		{Copilot, ".copilot/mcp-config.json", others},
		{Qwen, ".qwen/settings.json", others},
		{OpenCode, ".config/opencode/opencode.json", ""},
	} {
		env := Env{Home: t.TempDir()}
		path := filepath.Join(env.Home, c.file)
		if c.before != "" && (os.MkdirAll(filepath.Dir(path), 0o700) != nil || os.WriteFile(path, []byte(c.before), 0o600) != nil) {
			t.Fatal("cannot write", path)
		}

		set := func(program string, on bool) string {
			if err := Lookup(c.cli).SetMemory(env, program, "/h", on); err != nil {
				t.Fatal(err)
			}
			text, _ := readSettingsFile(path)
			return text
		}

		added := set("/h/bizra", true)
		if !strings.Contains(added, `"serve"`) || c.cli != Codex && toStrictJSON(added) == "" || set("/h/bizra", true) != added || set("/other/bizra", false) != added {
			t.Errorf("%s: the settings are wrong, or a second run or another home changes them:\n%s", c.cli, added)
		}
		if err := Lookup(c.cli).SetMemory(env, "/other/bizra", "/other", true); err == nil {
			t.Errorf("%s: no error although the name is taken", c.cli)
		}
		if after := set("/h/bizra", false); after != c.before {
			t.Errorf("%s: after the removal the settings are %q, want %q", c.cli, after, c.before)
		}
	}
}
