package agentcli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

// MCPClient is a client that has no hook, with the MCP servers in the user's settings. `bizra mcp` governs a server
// that is *wrapped*: its command is `bizra mcp --name SERVER --data-dir DIR -- COMMAND…`.
type MCPClient struct {
	Title     string   `json:"client"`
	File      string   `json:"file"`
	Wrapped   []string `json:"wrapped,omitempty"`
	Unwrapped []string `json:"unwrapped,omitempty"` // servers that [MCPClient.Wrap] wraps
	Left      []string `json:"left,omitempty"`      // servers that it leaves alone, each with the reason
	Fault     string   `json:"fault,omitempty"`     // why the file cannot be read

	field        string // has the servers
	text         string
	wrap, unwrap []edit
}

// edit replaces a part of a text.
type edit struct {
	from, to int
	text     string
}

// FindMCPClients reads the settings of the clients that have any. program is the absolute path of bizra, and home is
// its directory.
func FindMCPClients(env Env, program, home string) (found []*MCPClient) {
	config := env.dirFromVariable("XDG_CONFIG_HOME", ".config")
	if runtime.GOOS == "darwin" {
		config = filepath.Join(env.Home, "Library", "Application Support")
	}

	for _, c := range []*MCPClient{
		{Title: "Claude Desktop", File: config + "/Claude/claude_desktop_config.json", field: "mcpServers"},
		{
			Title: "Cline",
			File:  config + "/Code/User/globalStorage/saoudrizwan.claude-dev/settings/cline_mcp_settings.json",
			field: "mcpServers",
		},
		{Title: "Cursor", File: env.Home + "/.cursor/mcp.json", field: "mcpServers"},
		{Title: "VS Code", File: config + "/Code/User/mcp.json", field: "servers"},
		{Title: "Windsurf", File: env.Home + "/.codeium/windsurf/mcp_config.json", field: "mcpServers"},
	} {
		var err error
		c.text, err = readSettingsFile(c.File)
		if err == nil && strings.TrimSpace(c.text) == "" {
			continue
		}
		if err == nil {
			err = c.readServers(program, home)
		}
		if err != nil {
			c.Fault = err.Error()
		}
		found = append(found, c)
	}

	return found
}

// Wrap puts `bizra mcp` before the commands of the servers in Unwrapped.
func (c *MCPClient) Wrap() error { return c.writeEdits(c.wrap) }

// Unwrap gives the servers that run the program their own commands again. It keeps all other changes of the file.
func (c *MCPClient) Unwrap(program string) error {
	if c.Fault != "" && strings.Contains(c.text, encode(program)) {
		return fmt.Errorf("%s still runs `bizra mcp`, but can't be updated (%s): fix the file, then try again",
			c.File, c.Fault)
	}
	return c.writeEdits(c.unwrap)
}

func (c *MCPClient) writeEdits(edits []edit) error {
	change := Change{Path: c.File, Before: c.text, After: applyEdits(c.text, edits)}
	if err := change.apply(""); err != nil {
		return fmt.Errorf("failed to update %s settings: %w", c.Title, err)
	}
	return nil
}

// applyEdits applies edits that do not overlap.
func applyEdits(text string, edits []edit) string {
	slices.SortFunc(edits, func(a, b edit) int { return b.from - a.from })
	for _, e := range edits {
		text = text[:e.from] + e.text + text[e.to:]
	}
	return text
}

// readServers sorts the servers, and plans the edits in both directions.
func (c *MCPClient) readServers(program, home string) error {
	root, err := readJSON(c.text)
	if err != nil {
		return err
	}

	servers := cmp.Or(root.field(c.field), &node{})
	for i, name := range servers.names {
		server := &servers.values[i]
		command := server.field("command")
		args := server.field("args")
		run := c.stringAt(command)
		_, missing := os.Stat(run)
		hasArgs := args != nil && len(args.values) > 0

		switch {
		case run == "" && cmp.Or(server.field("url"), server.field("serverUrl")) != nil:
			c.Left = append(c.Left, name+" (uses a URL and may require a login)")
		case run == "", args != nil && args.kind != '[':
			c.Left = append(c.Left, name+" (requires a command and an args array)")
		case filepath.Base(run) == "bizra" && hasArgs && c.stringAt(&args.values[0]) == "mcp":
			c.Wrapped = append(c.Wrapped, name)
			if run == program { // otherwise the user or another home has wrapped it
				c.planUnwrap(command, args)
			}
		case strings.Contains(run, " ") && missing != nil:
			// Some clients split such a command, and `bizra mcp` does not.
			c.Left = append(c.Left, name+" (move the arguments from command to args)")
		default:
			c.Unwrapped = append(c.Unwrapped, name)
			c.planWrap(command, args, program,
				`"mcp", "--name", `+encode(name)+`, "--data-dir", `+encode(home)+`, "--", `)
		}
	}

	return nil
}

// stringAt returns the value of a string, or "" for anything else.
func (c *MCPClient) stringAt(n *node) (s string) {
	if n != nil && n.kind == '"' {
		_ = json.Unmarshal([]byte(c.text[n.from:n.to]), &s) // the text is valid
	}
	return s
}

// These surround the list of a server that had none. The spaces inside tell it from an empty list that the user wrote.
const addedArgs, addedArgsEnd = `, "args": [ `, ` ]`

// planWrap plans to make the program a server's command. The prefix and the old command become its first arguments.
func (c *MCPClient) planWrap(command, args *node, program, prefix string) {
	prefix += c.text[command.from:command.to]
	replace := edit{command.from, command.to, encode(program)}
	switch {
	case args == nil:
		replace.text += addedArgs + prefix + addedArgsEnd
	case len(args.values) == 0:
		c.wrap = append(c.wrap, edit{args.from + 1, args.from + 1, prefix})
	default:
		c.wrap = append(c.wrap, edit{args.starts[0], args.starts[0], prefix + ", "})
	}

	c.wrap = append(c.wrap, replace)
}

// planUnwrap plans the reverse: the argument after "--" becomes the command again, and those up to it are cut out.
func (c *MCPClient) planUnwrap(command, args *node) {
	at := 1 + slices.IndexFunc(args.values, func(n node) bool { return c.stringAt(&n) == "--" })
	if at == 0 || at == len(args.values) { // the user wrote `bizra mcp --url`
		return
	}

	own := args.values[at]
	cut := edit{from: args.starts[0], to: own.to}
	listWasAdded := command.to < cut.from && c.text[command.to:cut.from] == addedArgs
	if comma := args.commas[at]; comma > 0 {
		cut.to = len(c.text) - len(strings.TrimLeft(c.text[comma+1:], " \t\r\n"))
	} else if listWasAdded && c.text[own.to:args.to] == addedArgsEnd {
		cut = edit{from: command.to, to: args.to}
	}

	c.unwrap = append(c.unwrap, cut, edit{command.from, command.to, c.text[own.from:own.to]})
}
