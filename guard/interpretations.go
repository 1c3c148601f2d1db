package guard

import (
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

// dirArgumentOf maps the exact name of a tool to the directory argument that it is known to use.
var dirArgumentOf = map[string]string{
	"shell":         "workdir",
	"shell_command": "workdir",
	"exec_command":  "workdir",
	"local_shell":   "workdir",
	"unified_exec":  "workdir",
}

// synonyms lists arguments with the same meaning. A tool has at most one of each list.
var synonyms = [...][]string{dirNames, pathNames, contentNames, commandNames, patchNames, {"method", "http_method"}}

// interpretations returns every input that a tool may see in a call, starting with the input as given. complete is
// false if there are more than interpretationsMax.
func interpretations(tool string, in input) (all []input, complete bool) {
	all = []input{in}
	if variant := in.withDecoded(); variant != nil {
		all = append(all, variant)
	}

	all = append(all, in.withCommandsInOtherCase()...)

	// The loops over all do not visit the interpretations that they add themselves.
	for _, variant := range all {
		if joined := variant.withArgsInCommand(); joined != nil {
			all = append(all, joined)
		}
	}
	for _, names := range synonyms {
		for _, variant := range all {
			all = append(all, variant.withOtherSynonyms(tool, names)...)
			if len(all) > interpretationsMax {
				return all[:interpretationsMax], false
			}
		}
	}
	return all, true
}

// withCommandsInOtherCase returns an interpretation for each argument such as Command that appears next to command. A
// tool written in Go or C# may read either.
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

// withArgsInCommand returns a copy of the input in which the quoted args are appended to the command. It returns nil
// unless the input has both.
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

// withOtherSynonyms returns an interpretation for each synonym in names that the input has, except the first.
func (in input) withOtherSynonyms(tool string, names []string) (others []input) {
	// The guard reads the first synonym that an input has, so each interpretation drops those before its own.
	var given []string
	for _, name := range names {
		if in.list(name) != nil {
			given = append(given, name)
		}
	}
	for i := 1; i < len(given); i++ {
		others = append(others, in.without(given[:i]))
	}

	// Unless the tool is known to use one of these directory arguments, it may ignore them all.
	namesDir := len(given) > 0 && names[0] == dirNames[0]
	if namesDir && !slices.Contains(given, dirArgumentOf[tool]) {
		others = append(others, in.without(given))
	}
	return others
}

// withDecoded returns a copy of the input in which strings that contain a JSON list or object are decoded, or nil if
// there are none. The MCP Python SDK also decodes JSON inside string arguments.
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

// notFinite matches Infinity and NaN, which Python accepts in JSON. It also matches strings, so that callers can skip
// them.
var notFinite = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`"(?:[^"\\]|\\.)*"|-?Infinity|NaN`) })

// decodeEmbeddedJSON returns the JSON list or object in a string argument. It returns nil if there is none, or if the
// argument holds free text.
func decodeEmbeddedJSON(key, text string) (value any) {
	text = strings.TrimSpace(text)
	if !match.HasPrefix(text, "[", "{") || isProse(key) {
		return nil
	}

	// Python's parser accepts Infinity and NaN, and Go's does not.
	text = notFinite().ReplaceAllStringFunc(text, func(token string) string {
		if token[0] == '"' {
			return token
		}
		return "0"
	})

	value, _ = DecodeJSON(text)
	return value
}

// without returns a copy of the input without the named arguments.
func (in input) without(names []string) input {
	rest := maps.Clone(in)
	maps.DeleteFunc(rest, func(name string, _ any) bool { return slices.Contains(names, name) })
	return rest
}
