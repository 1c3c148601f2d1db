package agentcli

import (
	_ "embed" // the plugin
	"encoding/json"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/bizra/bizra/guard/agents"
)

func openCode() *CLI {
	return &CLI{
		CLI:          *agents.Lookup(OpenCode),
		Shell:        Shell{Tool: "bash", Command: "command"},
		Launch:       launchOpenCode,
		ownFiles:     openCodePlugin,
		memoryServer: openCodeServer,
		listServers:  openCodeServers,
		isUncertain:  lacksExitCode,
	}
}

//go:embed opencode.js
var pluginTemplate string

// openCodePlugin returns the program that OpenCode loads, and that runs the hook.
func openCodePlugin(_ *CLI, h Hook, path string) ([]Change, error) {
	program := strconv.Quote(h.Program)
	if h.Project != "" {
		program = "`${homedir()}/.bizra/bin/" + programMark + "`"
	}

	args := `["--cli", "opencode"]`
	if h.Home != "" {
		args = `["--cli", "opencode", "--data-dir", ` + strconv.Quote(h.Home) + "]"
	}

	blanks := strings.NewReplacer("PROGRAM", program, "ARGS", args, "MISSING", strconv.Quote(missingText))
	return []Change{{Path: path, After: blanks.Replace(pluginTemplate)}}, nil
}

func openCodeServer(c *CLI, env Env, program, args string) serverEntry {
	return serverEntry{
		path:  filepath.Join(c.settingsDir(env), "opencode.json"),
		field: "mcp",
		text:  `{"type": "local", "command": [` + program + ", " + args + `]}`,
	}
}

func openCodeServers(c *CLI, env Env, dir string) []string {
	return readServerNames("mcp", c.SettingsFiles(env, dir))
}

func launchOpenCode(t Trial) (args, env []string) {
	type object = map[string]any
	provider := object{
		"npm":     "@ai-sdk/openai-compatible",
		"name":    "bizra",
		"options": object{"baseURL": t.Model + "/v1", "apiKey": "none"},
		"models":  object{"stand-in": object{"name": "stand-in"}},
	}
	config, _ := json.Marshal(object{"small_model": "bizra/stand-in", "provider": object{"bizra": provider}})
	env = []string{
		"OPENCODE_CONFIG_CONTENT=" + string(config), "OPENCODE_DISABLE_AUTOUPDATE=1", "OPENCODE_DISABLE_MODELS_FETCH=1",
	}

	args = []string{"run", "--model", "bizra/stand-in", "--auto"}
	if t.Resume {
		args = append(args, "--continue")
	}
	return append(args, t.Prompt), env
}
