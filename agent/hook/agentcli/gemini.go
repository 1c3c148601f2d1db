package agentcli

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/agents"
	"github.com/bizra/bizra/internal/format"
)

func geminiCLI() *CLI {
	return &CLI{
		CLI:            *agents.Lookup(Gemini),
		Shell:          Shell{Tool: "run_shell_command", Command: "command"},
		Launch:         launchGemini,
		events:         []string{"BeforeTool", "AfterTool", "SessionStart", "BeforeAgent", "AfterAgent", "SessionEnd"},
		millis:         true,
		comments:       true,
		ownFiles:       geminiExtension,
		memoryServer:   standardServer,
		sandbox:        geminiSandbox,
		sent:           isFromGemini,
		canAsk:         isAttended,
		isUncertain:    isUncertainInGemini,
		adjustResponse: moveVerdictOut,
	}
}

const geminiManifest = `{
  "name": "bizra",
  "version": "1.0.0",
  "description": "Runs bizra-hook, which evaluates and records tool calls"
}
`

// geminiExtension makes the user's hook an extension. In a directory that the user does not trust, Gemini CLI runs no
// other hooks.
func geminiExtension(c *CLI, h Hook, path string) ([]Change, error) {
	if h.Managed || h.Project != "" {
		return nil, nil
	}

	hooks, err := c.withHook("", h)
	manifest := filepath.Join(filepath.Dir(filepath.Dir(path)), "gemini-extension.json")
	return []Change{{Path: path, After: hooks}, {Path: manifest, After: geminiManifest}}, err
}

func isFromGemini(e eventSigns) bool {
	return slices.Contains([]string{"BeforeTool", "AfterTool", "BeforeAgent", "AfterAgent"}, e.name)
}

// moveVerdictOut moves the verdict and its reason to the outer object, where Gemini CLI reads them.
func moveVerdictOut(o *output) {
	o.Decision = o.Specific.Decision
	o.Reason = o.Specific.Reason
	o.Specific.Decision = ""
	o.Specific.Reason = ""

	// Gemini CLI asks without showing the reason.
	if o.Decision == effect.Ask && o.Message == "" {
		o.Message = o.Reason
	}
}

func geminiSandbox(c *CLI, env Env, dir string) Sandbox {
	s := readGeminiSettings(c, env, dir, "GEMINI_SANDBOX")
	if whole := s.sandbox("", "tools.sandbox", "tools.sandbox.enabled"); whole.On {
		return whole
	}

	advice := "set security.toolSandboxing to true in " + format.Tilde(c.userSettingsPath(env))
	return s.sandbox(advice, "security.toolSandboxing", "tools.sandbox")
}

// readGeminiSettings reads the settings of Gemini CLI, or of a CLI that is derived from it.
func readGeminiSettings(c *CLI, env Env, dir, sandboxVariable string) settings {
	managed := c.managedSettingsPath()
	defaults := filepath.Join(filepath.Dir(managed), "system-defaults.json")

	s := settings{}
	s.read(defaults, c.userSettingsPath(env), filepath.Join(dir, c.ProjectHook), managed)
	if value := env.get(sandboxVariable); value != "" {
		s["tools.sandbox"] = setting{value: strings.ToLower(value), source: "$" + sandboxVariable}
	}
	return s
}

func launchGemini(t Trial) (args, env []string) {
	args = []string{"-p", t.Prompt, "--skip-trust", "--yolo"}
	if t.Resume {
		args = append(args, "--resume", "latest")
	}
	return args, []string{
		"GEMINI_CLI_AUTH_OVERRIDE=gemini-api-key", "GEMINI_API_KEY=none", "GOOGLE_GEMINI_BASE_URL=" + t.Model,
	}
}
