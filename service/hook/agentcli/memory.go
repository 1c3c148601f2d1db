package agentcli

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bizra/bizra/guard"
)

// SetMemory adds `bizra memory serve` to the MCP servers in the user's settings, or removes it. program is the absolute
// path of bizra, and home is its folder. It changes no other server, also none of the same name.
func (c *CLI) SetMemory(env Env, program, home string, on bool) (err error) {
	args := `"memory", "serve", "--agent", ` + encode(c.Agent) + `, "--home", ` + encode(home)
	file := "settings.json"
	member := "mcpServers"
	server := `{"command": ` + encode(program) + `, "args": [` + args + `]}`
	folder := c.folder(env)
	switch c.Name {
	case Claude:
		folder = env.dir("CLAUDE_CONFIG_DIR")
		file = ".claude.json"
	case Codex:
		file, server = "config.toml", "\n[mcp_servers."+guard.MemoryServer+"]\ncommand = "+encode(program)+"\nargs = ["+args+"]\n"
	case Copilot:
		file = "mcp-config.json"
		server = `{"type": "local", "tools": ["*"], ` + server[1:]
	case OpenCode:
		file, member, server = "opencode.json", "mcp", `{"type": "local", "command": [`+encode(program)+", "+args+`]}`
	}

	change := Change{Path: filepath.Join(folder, file)}
	change.Before, err = readSettingsFile(change.Path)
	switch ours := strings.Contains(change.Before, encode(program)); {
	case !on && !ours:
		return nil
	case err != nil:
	case c.Name != Codex:
		change.After, err = withServer(change.Before, member, server, encode(program), on)
	case !on:
		change.After = strings.Replace(change.Before, server, "", 1)
	case !strings.Contains(change.Before, "mcp_servers."+guard.MemoryServer+"]"):
		change.After = change.Before + server
	case ours:
		return nil
	default:
		err = errors.New("another server has the name " + guard.MemoryServer + ": rename it, then run `bizra up --memory`")
	}

	if err == nil {
		err = change.apply(folder)
	}
	if err != nil {
		return fmt.Errorf("change the MCP servers of %s in %s: %w", c.Title, change.Path, err)
	}
	return nil
}

// withServer returns JSON settings with or without the memory server. A server is ours if its text has the mark.
func withServer(text, member, server, mark string, on bool) (string, error) {
	text = cmp.Or(text, "{}\n")
	root, err := readJSON(text)
	if err != nil {
		return "", err
	}

	servers := cmp.Or(root.member(member), &node{kind: '{'})
	at := slices.Index(servers.names, guard.MemoryServer)
	item := encode(guard.MemoryServer) + ": " + server
	switch ours := at >= 0 && strings.Contains(text[servers.values[at].from:servers.values[at].to], mark); {
	case on == ours:
	case !on && len(servers.names) > 1:
		text = remove(text, servers, at)
	case !on:
		text = remove(text, root, slices.Index(root.names, member))
		if text == "{}\n" {
			return "", nil
		}
	case at >= 0 || root.kind != '{' || servers.kind != '{':
		return "", fmt.Errorf("%s must be an object without another server named %s: correct that, then run `bizra up --memory`", member, guard.MemoryServer)
	case root.member(member) == nil:
		text = appendTo(text, root, encode(member)+": {\n\t"+item+"\n}")
	default:
		text = appendTo(text, servers, item)
	}

	return text, nil
}
