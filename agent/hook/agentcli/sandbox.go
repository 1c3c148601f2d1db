package agentcli

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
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

// Sandbox reads whether the CLI's own sandbox is on in a directory.
func (c *CLI) Sandbox(env Env, dir string) Sandbox {
	if c.sandbox == nil {
		return Sandbox{Text: "not supported", Advice: "run it in a container or as a different user"}
	}
	return c.sandbox(c, env, dir)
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
		if ext := filepath.Ext(path); ext == ".json" || ext == ".jsonc" {
			_ = json.Unmarshal([]byte(toStrictJSON(strings.TrimPrefix(string(text), byteOrderMark))), &object)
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
