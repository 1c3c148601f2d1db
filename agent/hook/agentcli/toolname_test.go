package agentcli

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestParseEvent_NamesMCPToolAlikeInEveryCLI(t *testing.T) {
	const servers = `{"mcpServers": {"my-shop": {"command": "shop"}}}`
	for _, c := range []struct{ cli, tool, more, file, text string }{
		{cli: Claude, tool: "mcp__my-shop__get_all"},
		{cli: Qwen, tool: "mcp__my-shop__get.all"},
		{
			cli: Gemini, tool: "mcp_my-shop_get.all",
			more: `,"mcp_context":{"server_name":"my-shop","tool_name":"get.all"}`,
		},
		{cli: Codex, tool: "mcp__my_shop__get_all", file: ".codex/config.toml", text: "[mcp_servers.my-shop]\nurl='x'"},
		{cli: Copilot, tool: "my-shop-get_all", file: ".copilot/mcp-config.json", text: servers},
		{cli: Copilot, tool: "my-shop-get_all", file: "work/.mcp.json", text: servers},
		{cli: OpenCode, tool: "my-shop_get_all", more: `,"mcp_servers":["my-shop"]`},
		{
			cli: OpenCode, tool: "my-shop_get_all",
			file: "work/opencode.jsonc", text: `{"mcp": {"my-shop": {"command": ["shop"]}}} // a comment`,
		},
	} {
		t.Run(c.cli+" "+c.file, func(t *testing.T) {
			home := t.TempDir()
			t.Setenv("HOME", home)
			t.Setenv(Lookup(c.cli).DirVariable, "")
			if path := filepath.Join(home, c.file); c.file != "" {
				check.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(c.text), 0o600))
			}

			for _, name := range []string{"PreToolUse", "PostToolUse"} {
				const format = `{"hook_event_name":%q,"session_id":"s","cwd":%q,"tool_name":%q%s}`
				e, err := ParseEvent(c.cli, fmt.Appendf(nil, format, name, home+"/work/src", c.tool, c.more))

				check.NoError(t, err)
				check.Equal(t, e.Tool, "mcp__my-shop__get_all")
			}
		})
	}
}
