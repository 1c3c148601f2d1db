package agentcli

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/bizra/bizra/guard/agents"
)

// Names of the CLIs.
const (
	Claude   = agents.Claude
	Codex    = agents.Codex
	Gemini   = agents.Gemini
	Copilot  = agents.Copilot
	Qwen     = agents.Qwen
	OpenCode = agents.OpenCode
)

// CLI is an agent CLI: its row in package agents, and how it differs from the others. Each CLI has a file that fills
// in this struct, so that no other code depends on its name. A function may be nil unless it is marked as required.
type CLI struct {
	agents.CLI
	Shell Shell // tool for shell commands
	// Launch returns the arguments and variables for a trial. They do not change the user's settings. The CLI runs
	// every tool call that no hook denies. It is required.
	Launch func(Trial) (args, env []string)
	// IgnoredAdvice says how to find out why the CLI ignores a hook, if there is a better way than its command /hooks.
	IgnoredAdvice string
	// UncheckedWarning is shown if the CLI reports the result of a call that it has not asked about.
	UncheckedWarning string

	// The hook's entries in the settings.
	events     []string // events that need the hook, by the CLI's names
	onFailure  bool     // the settings can say that a failure of the hook blocks the call
	millis     bool     // timeouts are in milliseconds
	endSeconds int      // timeout for the end of a session; 0 means the usual one

	// What the CLI accepts in a settings file.
	comments      bool
	byteOrderMark bool
	onlyFields    []string // nil means any

	// Installation.
	ownFiles       func(c *CLI, h Hook, path string) ([]Change, error)     // see [CLI.hookFiles]
	afterInstall   func(p *Plan, ctx context.Context) error                // completes or refuses a plan
	afterUninstall func(p *Plan) error                                     // completes a plan
	memoryServer   func(c *CLI, env Env, program, args string) serverEntry // required; see [standardServer]
	sandbox        func(c *CLI, env Env, dir string) Sandbox

	// Events and responses.
	sent           func(eventSigns) bool // recognizes an event of this CLI
	canAsk         func(*Event) bool
	isUncertain    func(*Event) bool // see [Event.Uncertain]; nil means that every failure is reported
	adjustResponse func(*output)     // changes a response from the format of Claude Code
	replayable     bool              // package hook can read its transcripts

	// listServers returns the MCP servers that the CLI has in a directory, if its names of their tools need them.
	listServers func(c *CLI, env Env, dir string) []string

	// transcriptOf returns the path of a session's transcript, if the events of tool calls lack it.
	transcriptOf func(c *CLI, env Env, session string) string
}

// Trial describes an unattended session with a model from package fakemodel.
type Trial struct {
	Model  string // URL of the model
	Prompt string
	Resume bool // continue the last session of the working directory
	Once   bool // do not save the session, if the CLI supports that
}

// Shell describes a CLI's tool for shell commands.
type Shell struct {
	Tool    string
	Command string // name of the argument with the command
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

// dirFromVariable returns the directory in a variable, otherwise a directory in the user's home.
func (e Env) dirFromVariable(variable string, otherwise ...string) string {
	if dir := e.get(variable); dir != "" {
		return dir
	}
	return filepath.Join(e.Home, filepath.Join(otherwise...))
}

func (e Env) get(variable string) string {
	if e.Getenv == nil {
		return ""
	}
	return e.Getenv(variable)
}

// All returns all supported CLIs.
func All() []*CLI {
	return []*CLI{claudeCode(), codex(), geminiCLI(), copilotCLI(), qwenCode(), openCode()}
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

// Find returns the CLIs that a user has: those on the PATH, and those with a settings directory. Editors and other
// shells may run a CLI that is not on this PATH, so a settings directory is enough.
func Find(env Env) []*CLI {
	return slices.DeleteFunc(All(), func(c *CLI) bool {
		_, err := c.ProgramPath()
		return err != nil && !isDir(c.settingsDir(env))
	})
}

// TranscriptDirs returns the directories with transcripts that can be replayed.
func TranscriptDirs(env Env) []string {
	var dirs []string
	for _, c := range All() {
		if !c.replayable {
			continue
		}
		for _, usual := range c.Transcripts {
			dirs = append(dirs, filepath.Join(c.settingsDir(env), strings.TrimPrefix(usual, c.Dir)))
		}
	}
	return dirs
}

// settingsDir returns the directory with the user's settings.
func (c *CLI) settingsDir(env Env) string { return c.DirIn(env.Home, env.get) }

// userSettingsPath returns the file in which most CLIs have the user's settings.
func (c *CLI) userSettingsPath(env Env) string {
	return filepath.Join(c.settingsDir(env), "settings.json")
}

// managedSettingsPath returns the file with the settings for all users of this machine.
func (c *CLI) managedSettingsPath() string {
	if runtime.GOOS == "darwin" && c.MacDir != "" {
		return filepath.Join(c.MacDir, filepath.Base(c.ManagedHook))
	}
	return c.ManagedHook
}

// ProgramPath returns the path of the CLI's program.
func (c *CLI) ProgramPath() (string, error) { return exec.LookPath(c.Name) }

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// SettingsFiles returns the paths of the settings that apply in a directory: those of the user, of the machine, of the
// directory and of each directory above it. Most of them do not exist, and some are directories.
func (c *CLI) SettingsFiles(env Env, dir string) []string {
	files := []string{filepath.Join(c.settingsDir(env), c.UserHook)}
	for _, name := range c.UserSettings {
		files = append(files, filepath.Join(c.settingsDir(env), name))
	}
	if c.ManagedHook != "" {
		files = append(files, c.ManagedHook, filepath.Join(filepath.Dir(c.ManagedHook), "requirements.toml"))
	}

	return append(files, pathsAbove(dir, append([]string{c.ProjectHook}, c.ProjectSettings...)...)...)
}

// pathsAbove returns the paths of some files in a directory and in each directory above it.
func pathsAbove(dir string, names ...string) (paths []string) {
	for {
		for _, name := range names {
			paths = append(paths, filepath.Join(dir, name))
		}

		above := filepath.Dir(dir)
		if above == dir {
			return paths
		}
		dir = above
	}
}
