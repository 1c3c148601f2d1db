package agentcli

import (
	"path/filepath"
	"strings"

	"github.com/bizra/bizra/guard/agents"
)

func copilotCLI() *CLI {
	return &CLI{
		CLI:          *agents.Lookup(Copilot),
		Shell:        Shell{Tool: "bash", Command: "command"},
		Launch:       launchCopilot,
		events:       claudeEvents(),
		ownFiles:     copilotHooks,
		memoryServer: copilotServer,
		listServers:  copilotServers,
		sandbox:      copilotSandbox,
		sent:         func(e eventSigns) bool { return e.has("timestamp") && e.transcript == "" },
		canAsk:       isAttended,
		isUncertain:  lacksExitCode,
		transcriptOf: copilotTranscript,
	}
}

func copilotTranscript(c *CLI, env Env, session string) string {
	return filepath.Join(c.settingsDir(env), "session-state", filepath.Base(session), "events.jsonl")
}

func copilotHooks(c *CLI, h Hook, path string) ([]Change, error) {
	hooks := map[string][]handler{}
	for _, event := range c.events {
		hooks[event] = []handler{{Type: "command", Bash: h.command(c, event), TimeoutSec: timeoutSeconds}}
	}

	text := encode(map[string]any{"version": 1, "hooks": hooks})
	return []Change{{Path: path, After: strings.ReplaceAll(text, "\t", "  ") + "\n"}}, nil
}

func copilotServer(c *CLI, env Env, program, args string) serverEntry {
	return serverEntry{
		path:  filepath.Join(c.settingsDir(env), "mcp-config.json"),
		field: "mcpServers",
		text:  `{"type": "local", "tools": ["*"], "command": ` + program + `, "args": [` + args + `]}`,
	}
}

func copilotServers(c *CLI, env Env, dir string) []string {
	files := pathsAbove(dir, ".mcp.json", ".github/mcp.json")
	files = append(files, filepath.Join(c.settingsDir(env), "mcp-config.json"))
	return append(readServerNames("mcpServers", files), "github-mcp-server") // that one is built in
}

func copilotSandbox(c *CLI, env Env, _ string) Sandbox {
	s := settings{}
	s.read(c.userSettingsPath(env))
	return s.sandbox("run /sandbox enable in Copilot CLI (you may need to run /experimental on first)",
		"sandbox.enabled")
}

func launchCopilot(t Trial) (args, env []string) {
	args = []string{"-p", t.Prompt, "--allow-all-tools", "--allow-all-paths"}
	if t.Resume {
		args = append(args, "--continue")
	}
	return args, []string{
		"COPILOT_PROVIDER_BASE_URL=" + t.Model + "/v1", "COPILOT_PROVIDER_TYPE=openai",
		"COPILOT_PROVIDER_API_KEY=none", "COPILOT_MODEL=stand-in", "COPILOT_OFFLINE=true",
	}
}
