package agentcli

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"

	"github.com/bizra/bizra/internal/format"
)

// Sandbox is what the settings of a CLI say about its own sandbox. A flag on the CLI's command line can still override
// them.
type Sandbox struct {
	On     bool
	Text   string // such as "off by default"
	Advice string // how to switch it on; "" if it is on
}

// Sandbox reads whether the CLI's own sandbox is on in a folder.
func (c *CLI) Sandbox(env Env, folder string) Sandbox {
	s := settings{}
	user := filepath.Join(c.folder(env), "settings.json")
	project := filepath.Join(folder, c.project.file)
	managed := c.managed.file
	if name := map[string]string{Claude: "ClaudeCode", Gemini: "GeminiCli", Qwen: "QwenCode"}[c.Name]; name != "" && runtime.GOOS == "darwin" {
		managed = strings.Replace(managed, "/etc/"+filepath.Base(filepath.Dir(managed)), "/Library/Application Support/"+name, 1)
	}

	switch c.Name {
	case Claude:
		more, _ := filepath.Glob(filepath.Join(filepath.Dir(managed), "managed-settings.d", "*.json")) // the pattern is valid
		s.read(append([]string{user, project, filepath.Join(filepath.Dir(project), "settings.local.json"), managed}, more...)...)
		return s.sandbox("enter /sandbox in Claude Code, or set sandbox.enabled to true", "sandbox.enabled")
	case Copilot:
		s.read(user)
		return s.sandbox("enter /sandbox enable in Copilot CLI; it may need /experimental on", "sandbox.enabled")
	case Codex:
		return s.codexSandbox(c.folder(env), folder, filepath.Dir(managed))
	case Gemini, Qwen:
		s.read(filepath.Join(filepath.Dir(managed), "system-defaults.json"), user, project, managed)
		variable := strings.ToUpper(c.Name) + "_SANDBOX"
		if env.Getenv != nil && env.Getenv(variable) != "" {
			s["tools.sandbox"] = setting{strings.ToLower(env.Getenv(variable)), "$" + variable}
		}
		if c.Name == Qwen {
			return s.sandbox("set tools.sandbox to true, and check again: the hook must then run inside the sandbox", "tools.sandbox")
		}
		if whole := s.sandbox("", "tools.sandbox", "tools.sandbox.enabled"); whole.On {
			return whole
		}
		return s.sandbox("set security.toolSandboxing to true in "+format.Tilde(user), "security.toolSandboxing", "tools.sandbox")
	}

	return Sandbox{Text: "it has none", Advice: "run it in a container, or as another user"}
}

// codexSandbox takes the user's folder of settings, the working directory and the machine's folder of settings.
func (s settings) codexSandbox(user, folder, machine string) Sandbox {
	s.read(filepath.Join(machine, "config.toml"), filepath.Join(user, "config.toml"))
	var files []string
	for at := folder; at != filepath.Dir(at); at = filepath.Dir(at) {
		files = slices.Insert(files, 0, filepath.Join(at, ".codex", "config.toml"))
		if trust, ok := s["projects."+at+".trust_level"]; ok {
			if trust.value == "trusted" { // Codex ignores the settings of other projects
				s.read(files...)
			}
			break
		}
	}

	s.read(filepath.Join(machine, "managed_config.toml"))
	found := s.sandbox(`change that setting: sandbox_mode = "workspace-write" is the usual one`, "profiles."+s["profile"].value+".sandbox_mode", "sandbox_mode", "default_permissions")
	if found.Text == offByDefault {
		return Sandbox{On: true, Text: "on by default"}
	}
	return found
}

// settings has values by their full names, such as "sandbox.enabled".
type settings map[string]setting

type setting struct{ value, source string }

const offByDefault = "off by default"

// sandbox returns what the first of these settings says that has a value.
func (s settings) sandbox(advice string, names ...string) Sandbox {
	for _, name := range names {
		if v, ok := s[name]; ok {
			why := fmt.Sprintf("%s sets %s to %.40s", format.Tilde(v.source), name, v.value)
			if slices.Contains([]string{"", "false", "0", "danger-full-access", ":danger-full-access"}, v.value) {
				return Sandbox{Text: "off: " + why, Advice: advice}
			}
			return Sandbox{On: true, Text: "on: " + why}
		}
	}
	return Sandbox{Text: offByDefault, Advice: advice}
}

// tomlLine matches the name of a table, or a name with a string. Other TOML says nothing about a sandbox.
var tomlLine = regexp.MustCompile(`(?m)^[ \t]*(?:\[(.+?)\]|([\w.-]+)[ \t]*=[ \t]*["']([^"'\n]*))`)

// read adds files of JSON or TOML. Later ones win. It skips what it cannot read.
func (s settings) read(paths ...string) {
	for _, path := range paths {
		text, _ := os.ReadFile(path) //nolint:gosec // settings of the user's CLI
		var object map[string]any
		if filepath.Ext(path) == ".json" {
			_ = json.Unmarshal([]byte(plainJSON(strings.TrimPrefix(string(text), byteOrderMark))), &object)
			s.add("", object, path)
			continue
		}

		table := ""
		for _, m := range tomlLine.FindAllStringSubmatch(string(text), -1) {
			if m[1] != "" {
				table = strings.NewReplacer(`"`, "", "'", "").Replace(m[1]) + "."
			} else {
				s[table+m[2]] = setting{m[3], path}
			}
		}
	}
}

func (s settings) add(prefix string, object map[string]any, source string) {
	for name, value := range object {
		if inner, ok := value.(map[string]any); ok {
			s.add(prefix+name+".", inner, source)
		} else if value != nil {
			s[prefix+name] = setting{fmt.Sprint(value), source}
		}
	}
}
