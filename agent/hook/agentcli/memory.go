package agentcli

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bizra/bizra/guard"
)

// SetMemory adds `bizra memory serve` to the MCP servers in the user's settings, or removes it. program is the absolute
// path of bizra, and home is its directory. It changes no other server, also none of the same name.
func (c *CLI) SetMemory(env Env, program, home string, on bool) error {
	args := `"memory", "serve", "--agent", ` + encode(c.Agent) + `, "--data-dir", ` + encode(home)
	server := c.memoryServer(c, env, encode(program), args)
	if err := server.addOrRemove(encode(program), on); err != nil {
		return fmt.Errorf("failed to update the MCP servers for %s in %s: %w", c.Title, server.path, err)
	}
	return nil
}

// serverEntry is the memory server as a CLI's settings have it.
type serverEntry struct {
	path  string // of the settings, in JSON or TOML
	field string // has all MCP servers
	text  string
}

// standardServer returns the entry in its most common form. program is a JSON string, and args has several of them
// with commas.
func standardServer(c *CLI, env Env, program, args string) serverEntry {
	return serverEntry{
		path:  c.userSettingsPath(env),
		field: "mcpServers",
		text:  `{"command": ` + program + `, "args": [` + args + `]}`,
	}
}

// addOrRemove adds the entry to its file, or removes it. A server is ours if its text has the mark.
func (e serverEntry) addOrRemove(mark string, on bool) error {
	before, err := readSettingsFile(e.path)

	// A broken file must not stop a removal that has nothing to remove.
	if !on && !strings.Contains(before, mark) {
		return nil
	}
	if err != nil {
		return err
	}

	change := Change{Path: e.path, Before: before}
	if filepath.Ext(e.path) == ".toml" {
		change.After, err = e.editTOML(before, mark, on)
	} else {
		change.After, err = withServer(before, e.field, e.text, mark, on)
	}
	if err != nil {
		return err
	}
	return change.apply(filepath.Dir(e.path))
}

// editTOML returns TOML settings with or without the entry.
func (e serverEntry) editTOML(text, mark string, on bool) (string, error) {
	switch {
	case !on:
		return strings.Replace(text, e.text, "", 1), nil
	case !strings.Contains(text, e.field+"."+guard.MemoryServer+"]"):
		return text + e.text, nil
	case strings.Contains(text, mark):
		return text, nil
	}
	return "", fmt.Errorf("a server named %s already exists: rename it, then run `bizra up --memory`",
		guard.MemoryServer)
}

// withServer returns JSON settings with or without the memory server. A server is ours if its text has the mark.
func withServer(text, field, server, mark string, on bool) (string, error) {
	text = cmp.Or(text, "{}\n")
	root, err := readJSON(text)
	if err != nil {
		return "", err
	}

	servers := cmp.Or(root.field(field), &node{kind: '{'})
	at := slices.Index(servers.names, guard.MemoryServer)
	item := encode(guard.MemoryServer) + ": " + server
	hasOurs := at >= 0 && strings.Contains(text[servers.values[at].from:servers.values[at].to], mark)

	switch {
	case on == hasOurs:
		// The settings are as they should be.
	case !on && len(servers.names) > 1:
		text = remove(text, servers, at)
	case !on:
		// Ours is the only server, so the field goes too, and the file if it has nothing else.
		text = remove(text, root, slices.Index(root.names, field))
		if text == "{}\n" {
			return "", nil
		}
	case at >= 0 || root.kind != '{' || servers.kind != '{':
		return "", fmt.Errorf("%s must be an object that does not already contain a server named %s: fix it, "+
			"then run `bizra up --memory`", field, guard.MemoryServer)
	case root.field(field) == nil:
		text = appendTo(text, root, encode(field)+": {\n\t"+item+"\n}")
	default:
		text = appendTo(text, servers, item)
	}

	return text, nil
}
