package guard

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/guard/internal/match"
)

// An agent can add arguments that its tool ignores, and the guard rarely knows which these are. So it follows a call
// once for each way in which a tool could read the arguments, and reports the effects of all.

const (
	interpretationsMax = 16
	decodedDepthMax    = 4 // JSON texts within each other; each level reads the rest again
)

var dirNames = []string{"workdir", "directory", "dir_path", "cwd"}

// dirArgumentOf has the directory argument of tools that certainly use it, by their exact names.
var dirArgumentOf = map[string]string{
	"shell":         "workdir",
	"shell_command": "workdir",
	"exec_command":  "workdir",
	"local_shell":   "workdir",
	"unified_exec":  "workdir",
}

// synonyms lists arguments with the same meaning. A tool has at most one of each list.
var synonyms = [...][]string{dirNames, pathNames, contentNames, commandNames, patchNames, {"method", "http_method"}}

// interpretations returns the inputs that a tool may see in a call. complete is false if there are more than interpretationsMax.
func interpretations(tool string, in input) (all []input, complete bool) {
	all = []input{in}
	if reading := in.withDecoded(); reading != nil {
		all = append(all, reading)
	}

	all = append(all, in.withCommandsInOtherCase()...)

	// The loops over all do not visit the readings that they add themselves.
	for _, reading := range all {
		if joined := reading.withArgsInCommand(); joined != nil {
			all = append(all, joined)
		}
	}
	for _, names := range synonyms {
		for _, reading := range all {
			all = append(all, reading.withOtherSynonyms(tool, names)...)
			if len(all) > interpretationsMax {
				return all[:interpretationsMax], false
			}
		}
	}
	return all, true
}

// withCommandsInOtherCase returns a reading for each argument such as Command that stands beside command. A tool in Go
// or C# may read that one.
func (in input) withCommandsInOtherCase() (others []input) {
	var keys []string
	for key := range in {
		if name := strings.ToLower(key); name != key && in[name] != nil && slices.Contains(commandNames, name) {
			keys = append(keys, key)
		}
	}

	slices.Sort(keys)
	for _, key := range keys[:min(len(keys), interpretationsMax)] {
		other := maps.Clone(in)
		other[strings.ToLower(key)] = in[key]
		others = append(others, other)
	}
	return others
}

// withArgsInCommand returns the input with a command and its list of arguments in one text, or nil if it lacks one.
func (in input) withArgsInCommand() input {
	command := in.text("command", "cmd")
	args := in.list("args", "arguments")
	if command == "" || args == nil {
		return nil
	}

	for i := range args {
		args[i] = strings.ReplaceAll(args[i], "'", `'\''`)
	}
	joined := in.without([]string{"cmd", "args", "arguments"})
	joined["command"] = command + " '" + strings.Join(args, "' '") + "'"
	return joined
}

// withOtherSynonyms returns a reading for each of these arguments but the first. The guard reads the first one that
// an input has, so each reading lacks those before it.
func (in input) withOtherSynonyms(tool string, names []string) (others []input) {
	given := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return in.list(name) == nil })
	for i := 1; i < len(given); i++ {
		others = append(others, in.without(given[:i]))
	}

	// A tool may have no argument for a directory at all.
	namesDir := len(given) > 0 && names[0] == dirNames[0]
	if namesDir && !slices.Contains(given, dirArgumentOf[tool]) {
		others = append(others, in.without(given))
	}
	return others
}

// withDecoded returns the input with lists and objects in place of their JSON texts, or nil if it has no such text.
// Servers on the official Python SDK of MCP read it so.
func (in input) withDecoded() (r input) {
	for key, value := range in {
		text, _ := value.(string)
		if inner := decodeEmbeddedJSON(key, text); inner != nil {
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

// decodeEmbeddedJSON returns the list or object that an argument has as JSON text, or nil.
func decodeEmbeddedJSON(key, text string) (value any) {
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
