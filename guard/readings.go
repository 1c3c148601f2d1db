package guard

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/guard/match"
)

// An agent can add arguments that its tool ignores, and the guard rarely knows which these are. So it follows a call
// once for each way in which a tool could read the arguments, and reports the effects of all.

const (
	readingsMax     = 16
	decodedDepthMax = 4 // JSON texts within each other; each level reads the rest again
)

var folderNames = []string{"workdir", "directory", "dir_path", "cwd"}

// folderOf has the folder argument of tools that certainly use it, by their exact names.
var folderOf = map[string]string{
	"shell":         "workdir",
	"shell_command": "workdir",
	"exec_command":  "workdir",
	"local_shell":   "workdir",
	"unified_exec":  "workdir",
}

// synonyms lists arguments with the same meaning. A tool has at most one of each list.
var synonyms = [...][]string{folderNames, pathNames, contentNames, commandNames, patchNames, {"method", "http_method"}}

// readings returns the inputs that a tool may see in a call. complete is false if there are more than readingsMax.
func readings(tool string, in input) (all []input, complete bool) {
	all = []input{in}
	if r := in.withDecoded(); r != nil {
		all = append(all, r)
	}

	for _, r := range all {
		if command, args := r.text("command", "cmd"), r.list("args", "arguments"); command != "" && args != nil {
			whole := r.without([]string{"cmd", "args", "arguments"})
			for i := range args {
				args[i] = strings.ReplaceAll(args[i], "'", `'\''`)
			}
			whole["command"] = command + " '" + strings.Join(args, "' '") + "'"
			all = append(all, whole)
		}
	}

	for _, names := range synonyms {
		for _, r := range all { // not those that this loop adds
			given := slices.DeleteFunc(slices.Clone(names), func(n string) bool { return r.list(n) == nil })
			for i := 1; i < len(given); i++ { // the first name that is left counts
				all = append(all, r.without(given[:i]))
			}
			if len(given) > 0 && names[0] == folderNames[0] && !slices.Contains(given, folderOf[tool]) {
				all = append(all, r.without(given))
			}
			if len(all) > readingsMax {
				return all[:readingsMax], false
			}
		}
	}

	return all, true
}

// withDecoded returns the input with lists and objects in place of their JSON texts, or nil if it has no such text.
// Servers on the official Python SDK of MCP read it so.
func (in input) withDecoded() (r input) {
	for key, value := range in {
		text, _ := value.(string)
		if inner := decoded(key, text); inner != nil {
			if r == nil {
				r = maps.Clone(in)
			}
			r[key] = inner
		}
	}
	return r
}

// notFinite matches what only Python takes for a number in JSON. It matches strings too, in order to skip them.
var notFinite = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`"(?:[^"\\]|\\.)*"|-?Infinity|NaN`) })

// decoded returns the list or object that an argument has as JSON text, or nil.
func decoded(key, text string) (value any) {
	text = strings.TrimSpace(text)
	if !match.HasPrefix(text, "[", "{") || isProse(key) {
		return nil
	}

	text = notFinite().ReplaceAllStringFunc(text, func(token string) string {
		if token[0] == '"' {
			return token
		}
		return "0"
	})

	_ = json.Unmarshal([]byte(text), &value) // it skips a number that is too large, and sets nothing after other errors
	return value
}

func (in input) without(names []string) input {
	rest := maps.Clone(in)
	maps.DeleteFunc(rest, func(name string, _ any) bool { return slices.Contains(names, name) })
	return rest
}
