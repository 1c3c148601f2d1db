// Package agents describes the supported agent CLIs: their executables, files and environment variables.
//
// Package agentcli uses this table to install the hook. The guard uses it to protect those files and to detect commands
// that bypass the hook by starting a CLI with different settings. To add one, see docs/design/changing.md.
package agents

import (
	"path"
	"slices"
	"strings"
)

// Names of the CLIs. Each is also the name of a program.
const (
	Claude   = "claude"
	Codex    = "codex"
	Gemini   = "gemini"
	Copilot  = "copilot"
	Qwen     = "qwen"
	OpenCode = "opencode"
)

// CLI is a row of the table. In its lists, a path that ends with a slash is a directory with everything in it.
type CLI struct {
	Name    string
	Agent   string // name in agent_ids and in the log, such as "claude-code"
	Title   string // name for people, such as "Claude Code"
	Package string // name that npx runs, without its scope

	// Dir has the user's settings, and is relative to the home. If DirVariable is set, its value takes the place
	// of the home and of Replaces, the leading part of Dir.
	Dir            string
	DirVariable    string
	Replaces       string
	OtherVariables []string // further variables that give the CLI other settings

	OffOptions []Option // start the CLI without the hook

	UserHook    string // file that gets the hook, relative to Dir
	ProjectHook string // the same for one project, relative to it
	ManagedHook string // the same for all users of a machine; "" if the CLI has no such file
	MacDir      string // takes the place of ManagedHook's directory on macOS; may be ""

	UserSettings    []string // further files that decide what the agent may do, relative to Dir
	ProjectSettings []string // the same, relative to a project
	Credentials     []string // relative to the home
	SecretSettings  string   // one of the Credentials that also has settings, such as MCP servers; may be ""
	Transcripts     []string // directories, relative to the home
}

// Option is an option that can turn the hook off. Without further fields, it always does.
type Option struct {
	Names []string
	// Unless makes it a list of what the CLI loads, and is the element that has the hook.
	Unless string
	// If makes it turn the hook off only if its value contains one of these texts, which are in lower case.
	If []string
	// MayBeFile says that the value for If is JSON or the name of a file.
	MayBeFile bool
}

var table = []CLI{
	{
		Name:           Claude,
		Agent:          "claude-code",
		Title:          "Claude Code",
		Package:        "claude-code",
		Dir:            ".claude",
		DirVariable:    "CLAUDE_CONFIG_DIR",
		Replaces:       ".claude",
		OtherVariables: []string{"CLAUDE_CODE_SIMPLE", "CLAUDE_CODE_SAFE_MODE"},
		OffOptions: []Option{
			{Names: []string{"--bare", "--safe-mode"}},
			{Names: []string{"--setting-sources"}, Unless: "user"},
			{
				Names: []string{"--settings"},
				// Settings can also set variables, and JSON can escape any letter.
				If: []string{
					"disableallhooks", "allowmanagedhooksonly", "claude_code_simple", "claude_code_safe_mode",
					"bizra_", `\u00`,
				},
				MayBeFile: true,
			},
		},
		UserHook:        "settings.json",
		ProjectHook:     ".claude/settings.json",
		ManagedHook:     "/etc/claude-code/managed-settings.json",
		MacDir:          "/Library/Application Support/ClaudeCode",
		UserSettings:    []string{"settings.local.json", "hooks/", "plugins/"},
		ProjectSettings: []string{".claude", ".claude/settings.local.json", ".claude/hooks/"},
		Credentials:     []string{".claude/.credentials.json", ".claude.json"},
		SecretSettings:  ".claude.json",
		Transcripts:     []string{".claude/projects"},
	},
	{
		Name:        Codex,
		Agent:       "codex",
		Title:       "Codex",
		Package:     "codex",
		Dir:         ".codex",
		DirVariable: "CODEX_HOME",
		Replaces:    ".codex",
		OffOptions: []Option{
			{Names: []string{"--ignore-user-config"}}, // that file says that the hook is trusted
			{Names: []string{"--disable", "-c", "--config"}, If: []string{"hooks"}},
		},
		UserHook:        "hooks.json",
		ProjectHook:     ".codex/hooks.json",
		ManagedHook:     "/etc/codex/hooks.json",
		UserSettings:    []string{"config.toml", "requirements.toml", "rules/"},
		ProjectSettings: []string{".codex", ".codex/config.toml", ".codex/rules/"},
		Credentials:     []string{".codex/auth.json"},
		Transcripts:     []string{".codex/sessions", ".codex/archived_sessions"},
	},
	{
		Name:           Gemini,
		Agent:          "gemini",
		Title:          "Gemini CLI",
		Package:        "gemini-cli",
		Dir:            ".gemini",
		DirVariable:    "GEMINI_CLI_HOME",
		OtherVariables: []string{"GEMINI_CLI_SYSTEM_SETTINGS_PATH", "GEMINI_CLI_SYSTEM_DEFAULTS_PATH"},
		OffOptions:     []Option{{Names: []string{"-e", "--extensions"}, Unless: "bizra"}},
		UserHook:       "extensions/bizra/hooks/hooks.json",
		ProjectHook:    ".gemini/settings.json",
		ManagedHook:    "/etc/gemini-cli/settings.json",
		MacDir:         "/Library/Application Support/GeminiCli",
		UserSettings: []string{
			"settings.json", "policies/", "extensions", "extensions/bizra/", "extensions/extension-enablement.json",
		},
		ProjectSettings: []string{".gemini"},
		Credentials:     []string{".gemini/oauth_creds.json"},
		Transcripts:     []string{".gemini/tmp"},
	},
	{
		Name:            Copilot,
		Agent:           "copilot",
		Title:           "Copilot CLI",
		Package:         "copilot",
		Dir:             ".copilot",
		DirVariable:     "COPILOT_HOME",
		Replaces:        ".copilot",
		OffOptions:      []Option{{Names: []string{"--config-dir"}}},
		UserHook:        "hooks/bizra.json",
		ProjectHook:     ".github/hooks/bizra.json",
		UserSettings:    []string{"settings.json", "config.json", "mcp-config.json", "hooks/"},
		ProjectSettings: []string{".github/hooks/"},
		Credentials:     []string{".config/github-copilot/"},
		Transcripts:     []string{".copilot/session-state"},
	},
	{
		Name:        Qwen,
		Agent:       "qwen",
		Title:       "Qwen Code",
		Package:     "qwen-code",
		Dir:         ".qwen",
		DirVariable: "QWEN_HOME",
		Replaces:    ".qwen",
		OtherVariables: []string{
			"QWEN_CODE_SYSTEM_SETTINGS_PATH", "QWEN_CODE_SYSTEM_DEFAULTS_PATH",
			"QWEN_CODE_SIMPLE", "QWEN_CODE_SAFE_MODE",
		},
		OffOptions:      []Option{{Names: []string{"--bare", "--safe-mode", "--safeMode"}}},
		UserHook:        "settings.json",
		ProjectHook:     ".qwen/settings.json",
		ManagedHook:     "/etc/qwen-code/settings.json",
		MacDir:          "/Library/Application Support/QwenCode",
		ProjectSettings: []string{".qwen"},
		Credentials:     []string{".qwen/oauth_creds.json"},
		Transcripts:     []string{".qwen/projects"},
	},
	{
		Name:           OpenCode,
		Agent:          "opencode",
		Title:          "OpenCode",
		Package:        "opencode-ai",
		Dir:            ".config/opencode",
		DirVariable:    "XDG_CONFIG_HOME",
		Replaces:       ".config",
		OtherVariables: []string{"OPENCODE_CONFIG", "OPENCODE_CONFIG_DIR", "OPENCODE_CONFIG_CONTENT", "OPENCODE_PURE"},
		OffOptions:     []Option{{Names: []string{"--pure"}}},
		UserHook:       "plugin/bizra.js",
		ProjectHook:    ".opencode/plugin/bizra.js",
		UserSettings:   []string{"opencode.json", "opencode.jsonc", "plugin/", "plugins/"},
		ProjectSettings: []string{
			".opencode", ".opencode/plugin/", ".opencode/plugins/", "opencode.json", "opencode.jsonc",
		},
		Credentials: []string{".local/share/opencode/auth.json"},
		Transcripts: []string{".local/share/opencode/storage"},
	},
}

// All returns the table. The caller must not change it.
func All() []CLI { return table }

// Names returns the names of all CLIs.
func Names() []string {
	names := make([]string, len(table))
	for i := range table {
		names[i] = table[i].Name
	}
	return names
}

// Lookup returns the CLI that a program or package starts, or nil. The caller must not change it.
func Lookup(program string) *CLI {
	for i := range table {
		if program == table[i].Name || program == table[i].Package {
			return &table[i]
		}
	}
	return nil
}

// DirIn returns the directory with the user's settings, for a home and the variables of a process.
func (c *CLI) DirIn(home string, getenv func(name string) string) string {
	if moved := getenv(c.DirVariable); moved != "" {
		return path.Join(moved, strings.TrimPrefix(c.Dir, c.Replaces))
	}
	return path.Join(home, c.Dir)
}

// MovesSettings reports whether the only purpose of a variable is to give a CLI other settings.
func MovesSettings(variable string) bool {
	// Many programs read the variables of the XDG specification, and their tests often set them.
	if strings.HasPrefix(variable, "XDG_") {
		return false
	}

	for i := range table {
		if variable == table[i].DirVariable || slices.Contains(table[i].OtherVariables, variable) {
			return true
		}
	}
	return false
}

// IsTranscript reports whether a file is in a directory where a CLI records its sessions.
func IsTranscript(file string) bool {
	for i := range table {
		for _, dir := range table[i].Transcripts {
			if strings.Contains(file, "/"+dir+"/") {
				return true
			}
		}
	}
	return false
}
