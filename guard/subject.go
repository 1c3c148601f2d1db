package guard

import "strings"

// Subject returns what a call works on: a shell's command, the files of a patch, a path, an address or the only
// argument. It reads the arguments that [Guard.Examine] reads for this tool, so an invented argument cannot pose as the
// subject. It returns "" if it takes all arguments to describe the call, or if the tool could read them in different
// ways. Secrets are not masked.
func Subject(tool string, arguments map[string]any) (subject string, isCommand bool) {
	inputs, complete := readings(tool, arguments)
	subject, isCommand = subjectOf(tool, arguments)
	for _, in := range inputs[1:] {
		if other, _ := subjectOf(tool, in); other != subject || !complete {
			return "", false
		}
	}
	return subject, isCommand
}

// subjectOf returns the [Subject] of one reading of a call.
func subjectOf(tool string, in input) (subject string, isCommand bool) {
	server, name := split(tool)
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
	case isWord(kind, "write editor edit multiedit read"):
		return in.text(pathNames...), false
	case server == "" && argument != "":
		return in.text(argument), false
	case len(in) == 1:
		return in.text("file_path", "path", "url", "query", "name"), false
	}

	return "", false
}

// subjectNames has the argument that matters for other tools of agent CLIs.
var subjectNames = map[string]string{
	"webfetch":  "url",
	"websearch": "query",
	"glob":      "pattern",
	"grep":      "pattern",
	"task":      "description",
	"agent":     "description",
}

// patchedFiles lists the files in a patch.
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
