package guard

import (
	"strings"

	"github.com/bizra/bizra/guard/internal/match"
)

// Subject returns what a call works on: a shell's command, the files of a patch, a path, an address or the only
// argument. It reads the arguments that [Guard.Examine] reads for this tool, so an invented argument cannot pose as the
// subject. It returns "" if no single argument describes the call, or if the tool could read them in different
// ways. Secrets are not masked.
func Subject(tool string, arguments map[string]any) (subject string, isCommand bool) {
	inputs, complete := interpretations(tool, arguments)
	subject, isCommand = subjectOf(tool, arguments)
	for _, in := range inputs[1:] {
		if other, _ := subjectOf(tool, in); other != subject || !complete {
			return "", false
		}
	}
	return subject, isCommand
}

// subjectOf returns the [Subject] of one interpretation of a call.
func subjectOf(tool string, in input) (subject string, isCommand bool) {
	server, name := splitToolName(tool)
	argument := subjectNames[strings.ToLower(strings.ReplaceAll(name, "_", ""))]
	switch kind := kindOf(tool, in); {
	case kind == "shell":
		for _, name := range commandNames {
			words := in.list(name)
			if len(words) > 1 && words[0] == "apply_patch" {
				return patchedFiles(words[1]), false
			}
			if len(words) > 0 {
				return strings.Join(words, " "), server == ""
			}
		}
	case kind == "patch":
		return patchedFiles(in.text(patchNames...)), false
	case inList(kind, "write editor edit multiedit read"):
		return in.text(pathNames...), false
	case server == "" && argument != "":
		return in.text(argument), false
	case len(in) == 1:
		return in.text("file_path", "path", "url", "query", "name"), false
	}

	return "", false
}

// subjectNames maps other built-in tools of agent CLIs to the argument that is their subject.
var subjectNames = map[string]string{
	"webfetch":  "url",
	"websearch": "query",
	"glob":      "pattern",
	"grep":      "pattern",
	"task":      "description",
	"agent":     "description",
}

// patchedFiles returns the files that a patch in Codex's format names, separated by spaces.
func patchedFiles(text string) string {
	var files []string
	for line := range strings.Lines(text) {
		for _, begin := range [...]string{"*** Add File: ", "*** Update File: ", "*** Delete File: ", "*** Move to: "} {
			if file, found := strings.CutPrefix(line, begin); found {
				files = append(files, strings.TrimSpace(file))
			}
		}
	}
	return strings.Join(files, " ")
}

// WithShell returns the call, and also a call of Bash if another tool has the argument command or cmd. A client names
// its tools freely, so the name must not hide a command.
func (c Call) WithShell() []Call {
	if !hasCommand(c.Tool, c.Input) || BuiltInKind(c.Tool, c.Input) == "shell" {
		return []Call{c}
	}

	// A shell would also run arguments such as code or input, which mean something else to this tool.
	asShell := c
	asShell.Tool = "Bash"
	asShell.Input = input(c.Input).without([]string{"script", "line", "input", "chars", "code"})
	asShell.Declared = nil
	return []Call{c, asShell}
}

// hasCommand reports whether the argument command or cmd may be a shell command.
func hasCommand(tool string, in input) bool {
	if in["cmd"] != nil {
		return true
	}

	command := in.text("command")
	// Patch tools and editors also have an argument named command.
	isPatch := strings.HasPrefix(command, "*** Begin Patch") && kindOf(tool, in) == "patch"
	isEditorVerb := match.In(command, "view", "create", "str_replace", "insert", "undo_edit")
	return in["command"] != nil && !isPatch && !isEditorVerb
}

// Files returns the paths that a call may work on, and whether its tool is known to work on files. It returns nothing
// for a call with a shell command.
func Files(tool string, arguments map[string]any) (paths []string, isFileTool bool) {
	in := input(arguments)
	kind := kindOf(tool, in)
	switch {
	case kind == "shell" || hasCommand(tool, in):
		return nil, false
	case kind == "patch":
		return strings.Fields(patchedFiles(in.text(patchNames...))), true
	default:
		paths = append(in.list(pathNames...), in.list("source")...)
		return paths, match.In(kind, "write", "editor", "edit", "multiedit", "read", "grep", "glob")
	}
}
