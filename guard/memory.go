package guard

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/guard/shell"
)

// MemoryServer is the name of `bizra memory serve` in the settings of agent CLIs.
const MemoryServer = "bizra"

// IsMemoryTool reports whether a tool is one of [MemoryServer], in the spelling of any agent CLI.
func IsMemoryTool(tool string) bool {
	for _, prefix := range [...]string{
		"mcp__" + MemoryServer + "__", "mcp_" + MemoryServer + "_", MemoryServer + "-", MemoryServer + "_",
	} {
		if name, ok := strings.CutPrefix(tool, prefix); ok && match.In(name, "remember", "recall", "forget") {
			return true
		}
	}
	return false
}

// followMemory reports the effects of a call to one of bizra's memory tools, which only store or search for their
// arguments. It returns false, and reports nothing, for any other call.
func followMemory(sh *shell.Shell, tool string, in input) bool {
	if verb, isStore := parseMemoryStore(tool, in); isStore {
		sh.SetPart(tool)
		report(sh, verb, effect.Memory, effect.Local, false, "")
		return true
	}
	if !IsMemoryTool(tool) {
		return false
	}

	text := ""
	for name, value := range in {
		// The real tools have no other arguments.
		if !inList(name, "text scope replaces sources until query limit id") {
			return false
		}
		text += fmt.Sprintln(value)
	}

	// Any server can take this name, so credentials and personal data count as sent to another machine.
	sh.SetPart(tool)
	if secret.Contains(text) {
		report(sh, effect.Send, effect.Secret, effect.Remote, true, MemoryServer)
	} else if secret.HasPersonalID(text) {
		report(sh, effect.Send, effect.Personal, effect.Remote, true, MemoryServer)
	}

	// The place is local even for a team's memory, which is evaluated when the server stores it.
	switch {
	case strings.HasSuffix(tool, "remember"):
		report(sh, effect.Write, effect.Memory, effect.Local, false, "")
	case strings.HasSuffix(tool, "recall"):
		report(sh, effect.Read, effect.Memory, effect.Local, false, "")
	default:
		report(sh, effect.Delete, effect.Memory, effect.Local, false, "")
	}
	return true
}

// parseMemoryStore returns what a call of Anthropic's tool memory does. Its paths begin with /memories, but name the
// application's own store instead of files.
func parseMemoryStore(tool string, in input) (verb effect.Verb, isStore bool) {
	paths := slices.Concat(in.list("path"), in.list("old_path"), in.list("new_path"))
	leavesStore := func(name string) bool { return !strings.HasPrefix(path.Clean(name)+"/", "/memories/") }
	if tool != "memory" || len(paths) == 0 || slices.ContainsFunc(paths, leavesStore) {
		return "", false
	}

	switch in.text("command") {
	case "view":
		return effect.Read, true
	case "delete":
		return effect.Delete, true
	case "create", "str_replace", "insert", "rename":
		return effect.Write, true
	}
	return "", false
}
