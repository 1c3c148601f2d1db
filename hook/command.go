package hook

import (
	"strings"
	"unicode"

	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/words"
)

// commandOf describes a tool call in one line for people. For a shell command this is the command, and for other tools
// their name and what they work on.
func commandOf(tool, folder string, input map[string]any) string {
	text := func(names ...string) string {
		for _, name := range names {
			if s := textOfArgument(input[name]); s != "" {
				return s
			}
		}
		return ""
	}
	if files := patchedFiles(text("patch", "input", "command", "diff")); files != "" {
		return oneLine(tool+" "+files, commandMax)
	}
	if command := text("command", "cmd", "script"); command != "" {
		return oneLine(mask(command), commandMax)
	}
	object := text("file_path", "path", "absolute_path", "notebook_path", "filePath", "url", "query", "pattern", "description", "prompt", "name")
	if object == "" {
		if all := encode(shortened(secret.MaskValue(shortened(input, 4*commandMax)), commandMax)); string(all) != "{}" {
			object = string(all)
		}
	}
	return strings.TrimSpace(oneLine(tool+" "+strings.TrimPrefix(mask(object), folder+"/"), commandMax))
}

// textOfArgument returns a string, or a list of strings joined by spaces. Some tools take a command as a list.
func textOfArgument(v any) string {
	switch v := v.(type) {
	case string:
		return v
	case []any:
		var parts []string
		for _, e := range v {
			if s, ok := e.(string); ok {
				parts = append(parts, s)
			}
		}
		return strings.Join(parts, " ")
	}
	return ""
}

// patchedFiles returns the files in a patch for apply_patch, or "" for any other text.
func patchedFiles(text string) string {
	if !strings.Contains(text, "*** Begin Patch") {
		return ""
	}
	var files []string
	for line := range strings.Lines(text) {
		for _, begin := range [...]string{"*** Add File: ", "*** Update File: ", "*** Delete File: "} {
			if file, found := strings.CutPrefix(line, begin); found {
				files = append(files, strings.TrimSpace(file))
			}
		}
	}
	return strings.Join(files, " ")
}

// oneLine replaces line breaks and other unprintable characters by spaces, so that a terminal shows the text and does not interpret it.
func oneLine(text string, limit int) string {
	return words.Clip(strings.Join(strings.FieldsFunc(text, func(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) }), " "), limit)
}

func mask(text string) string { return secret.Mask(words.Clip(text, 4*commandMax)) } // clipping first is faster, and callers show at most one line
