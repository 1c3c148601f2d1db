package agentcli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/internal/mcpname"
)

// serverSettingsBytesMax limits a file that is read for the names of MCP servers. A stranger may have written it.
const serverSettingsBytesMax = 1 << 20

// readToolName converts the CLI's name of an MCP tool to mcp__SERVER__TOOL.
func (e *Event) readToolName(m fields) {
	var gemini struct {
		Server string `json:"server_name"`
		Tool   string `json:"tool_name"`
	}
	var servers []string // from bizra's plugin for OpenCode

	switch {
	case json.Unmarshal(m["mcp_context"], &gemini) == nil && gemini.Server != "" && gemini.Tool != "":
		e.MCP = mcpname.New(e.CLI, e.Tool, gemini.Server, gemini.Tool)
	case json.Unmarshal(m.raw("mcp_servers"), &servers) == nil:
		e.MCP = mcpname.Read(e.CLI, e.Tool, func() []string { return servers })
	default:
		e.MCP = ReadToolName(e.CLI, e.Tool, e.Directory)
	}

	// A longer name does not fit in a proof. Rules still apply under its readings.
	if len(e.MCP.Standard) > NameBytesMax {
		e.MCP.Standard = ""
	}
	e.Tool = e.MCP.Tool()
}

// ReadToolName interprets an agent's name of a tool, with the MCP servers that it has in a directory. If the agent is
// no CLI, the name stays as it is.
func ReadToolName(agent, tool, dir string) mcpname.Name {
	c := Lookup(agent)
	if c == nil {
		return mcpname.Name{Spelling: tool}
	}

	return mcpname.Read(c.Name, tool, func() []string {
		env, err := UserEnv()
		if err != nil || c.listServers == nil {
			return nil
		}
		return c.listServers(c, env, dir)
	})
}

// readServerNames returns the names of the MCP servers under a field of some settings files. It skips what it cannot
// read.
func readServerNames(field string, files []string) (names []string) {
	s := settings{}
	s.read(slices.DeleteFunc(files, func(path string) bool {
		info, err := os.Stat(path)
		return err != nil || !info.Mode().IsRegular() || info.Size() > serverSettingsBytesMax
	})...)

	for key := range s {
		rest, isServer := strings.CutPrefix(key, field+".")
		if last := filepath.Ext(rest); isServer && (last == ".command" || last == ".url") {
			names = append(names, strings.TrimSuffix(rest, last))
		}
	}
	return names
}
