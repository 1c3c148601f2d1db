package agentcli

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// Names of the CLIs.
const (
	Claude   = "claude"
	Codex    = "codex"
	Gemini   = "gemini"
	Copilot  = "copilot"
	Qwen     = "qwen"
	OpenCode = "opencode"
)

// CLI is an agent CLI.
type CLI struct {
	Name  string // one of the names above; also the name of its program
	Agent string // name in agent_ids and in the log, such as "claude-code"
	Title string // name for people, such as "Claude Code"
	Shell Shell  // tool for shell commands

	events    []string             // events that need the hook, by the CLI's names
	onFailure bool                 // the settings can say that a failure of the hook blocks the call
	millis    bool                 // timeouts are in milliseconds
	comments  bool                 // the settings may have comments
	folder    func(env Env) string // folder with the user's settings
	user      place                // relative to that folder
	project   place                // relative to a project
	managed   place                // for all users of the machine; empty if there is none
}

// Shell describes a CLI's tool for shell commands.
type Shell struct {
	Tool    string
	Command string // name of the argument with the command
}

// hookFormat says how a settings file contains hooks.
type hookFormat int

const (
	inSettings  hookFormat = iota // in the member "hooks", beside other settings
	inFile                        // in a separate file
	asExtension                   // in a separate folder
	asPlugin                      // as a program that the CLI loads
)

// place is a settings file for hooks.
type place struct {
	file   string
	format hookFormat
}

// Env is a user's environment.
type Env struct {
	Home   string                   // the home directory
	Getenv func(name string) string // nil: no variables
}

// UserEnv returns the environment of this process.
func UserEnv() (Env, error) {
	home, err := os.UserHomeDir()
	return Env{Home: home, Getenv: os.Getenv}, err
}

// dir returns the folder in a variable, otherwise a folder in the user's home.
func (e Env) dir(variable string, otherwise ...string) string {
	if e.Getenv != nil && e.Getenv(variable) != "" {
		return e.Getenv(variable)
	}
	return filepath.Join(append([]string{e.Home}, otherwise...)...)
}

// All returns all supported CLIs.
func All() []*CLI {
	claudeEvents := []string{"PreToolUse", "PostToolUse", "PostToolUseFailure", "SessionStart", "Stop", "SessionEnd"}
	return []*CLI{
		{
			Name:      Claude,
			Agent:     "claude-code",
			Title:     "Claude Code",
			Shell:     Shell{"Bash", "command"},
			events:    claudeEvents,
			onFailure: true,
			folder:    func(e Env) string { return e.dir("CLAUDE_CONFIG_DIR", ".claude") },
			user:      place{file: "settings.json"},
			project:   place{file: ".claude/settings.json"},
			managed:   place{file: "/etc/claude-code/managed-settings.json"},
		},
		{
			Name:      Codex,
			Agent:     Codex,
			Title:     "Codex",
			Shell:     Shell{"exec_command", "cmd"},
			events:    []string{"PreToolUse", "PostToolUse", "SessionStart", "Stop", "SessionEnd"},
			onFailure: true,
			folder:    func(e Env) string { return e.dir("CODEX_HOME", ".codex") },
			user:      place{file: "hooks.json"},
			project:   place{file: ".codex/hooks.json"},
			managed:   place{file: "/etc/codex/hooks.json"},
		},
		// If the user does not trust a folder, Gemini CLI runs only the hooks of extensions there.
		{
			Name:     Gemini,
			Agent:    Gemini,
			Title:    "Gemini CLI",
			Shell:    Shell{"run_shell_command", "command"},
			events:   []string{"BeforeTool", "AfterTool", "SessionStart", "AfterAgent", "SessionEnd"},
			millis:   true,
			comments: true,
			folder:   func(e Env) string { return filepath.Join(e.dir("GEMINI_CLI_HOME"), ".gemini") },
			user:     place{file: "extensions/bizra/hooks/hooks.json", format: asExtension},
			project:  place{file: ".gemini/settings.json"},
			managed:  place{file: "/etc/gemini-cli/settings.json"},
		},
		{
			Name: Copilot, Agent: Copilot, Title: "Copilot CLI", Shell: Shell{"bash", "command"}, events: claudeEvents,
			folder:  func(e Env) string { return e.dir("COPILOT_HOME", ".copilot") },
			user:    place{file: "hooks/bizra.json", format: inFile},
			project: place{file: ".github/hooks/bizra.json", format: inFile},
		},
		{
			Name:     Qwen,
			Agent:    Qwen,
			Title:    "Qwen Code",
			Shell:    Shell{"run_shell_command", "command"},
			events:   claudeEvents,
			millis:   true,
			comments: true,
			folder:   func(e Env) string { return e.dir("QWEN_HOME", ".qwen") },
			user:     place{file: "settings.json"},
			project:  place{file: ".qwen/settings.json"},
			managed:  place{file: "/etc/qwen-code/settings.json"},
		},
		{
			Name: OpenCode, Agent: OpenCode, Title: "OpenCode", Shell: Shell{"bash", "command"},
			folder:  func(e Env) string { return filepath.Join(e.dir("XDG_CONFIG_HOME", ".config"), "opencode") },
			user:    place{file: "plugin/bizra.js", format: asPlugin},
			project: place{file: ".opencode/plugin/bizra.js", format: asPlugin},
		},
	}
}

// Lookup returns the CLI with this program name, agent name or title, or nil.
func Lookup(name string) *CLI {
	for _, c := range All() {
		if name == c.Name || name == c.Agent || strings.EqualFold(name, c.Title) {
			return c
		}
	}
	return nil
}

// Names returns the names of all CLIs, for messages.
func Names() string {
	var names []string
	for _, c := range All() {
		names = append(names, c.Name)
	}
	return strings.Join(names, ", ")
}

// Find returns the CLIs that a user has: those on the PATH, and those with a settings folder. Editors and other shells
// may run a CLI that is not on this PATH, so a settings folder is enough.
func Find(env Env) []*CLI {
	return slices.DeleteFunc(All(), func(c *CLI) bool {
		_, err := c.Program()
		return err != nil && !isFolder(c.folder(env))
	})
}

// TranscriptFolders returns the folders in which Claude Code and Codex keep their transcripts.
func TranscriptFolders(env Env) []string {
	claude := Lookup(Claude).folder(env)
	codex := Lookup(Codex).folder(env)
	return []string{
		filepath.Join(claude, "projects"), filepath.Join(codex, "sessions"), filepath.Join(codex, "archived_sessions"),
	}
}

// Program returns the path of the CLI's program.
func (c *CLI) Program() (string, error) { return exec.LookPath(c.Name) }

func isFolder(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// SettingsFiles returns the settings files that apply in a folder: those of the machine, of the user,
// of the folder and of each folder above it.
func (c *CLI) SettingsFiles(env Env, folder string) []string {
	files := []string{
		filepath.Join(c.folder(env), "settings.json"), filepath.Join(c.folder(env), "config.toml"),
		filepath.Join(c.folder(env), "config.json"),
	}
	if c.managed.file != "" {
		files = append(files, c.managed.file, filepath.Join(filepath.Dir(c.managed.file), "requirements.toml"))
	}

	for {
		in := filepath.Dir(filepath.Join(folder, filepath.FromSlash(c.project.file)))
		files = append(files, filepath.Join(in, "settings.json"), filepath.Join(in, "settings.local.json"), filepath.Join(in, "config.toml"))
		above := filepath.Dir(folder)
		if above == folder {
			return files
		}
		folder = above
	}
}
