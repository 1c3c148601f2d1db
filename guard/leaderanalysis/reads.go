package leaderanalysis

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

// Effects alone do not prove that a command is read-only: neither `ls` nor `curl -X POST` has any. Read-only commands
// are therefore listed explicitly. Each addition lets more calls pass an open circuit breaker and run unrecorded after
// a failure.
const (
	readingTools = "Read Grep Glob LS NotebookRead read_file read_many_files list_directory " +
		"glob grep grep_search search_file_content view read list"
	readingPrograms = "cat cd df du echo free grep head id ls ps pwd stat tail uname uptime wc which whoami"
	readingGit      = "blame diff log ls-files rev-parse show status"
)

// OnlyReads reports whether a call with these effects is allowed through an open circuit breaker. Both the leader and
// the agent's guard use it.
func OnlyReads(tool string, arguments map[string]any, effects []effect.Effect) bool {
	if len(effects) > 0 && !effect.OnlyReads(effects) {
		return false
	}

	for _, reading := range (guard.Call{Tool: tool, Input: arguments}).WithShell() {
		needsList := len(effects) == 0 || guard.BuiltInKind(reading.Tool, reading.Input) == "shell"
		if needsList && !IsPlainRead(reading.Tool, reading.Input) {
			return false
		}
	}
	return true
}

// IsPlainRead reports whether a call uses only tools or programs that are known to be read-only.
func IsPlainRead(tool string, arguments map[string]any) bool {
	command, isCommand := guard.Subject(tool, arguments)
	if !isCommand {
		return isListed(tool, readingTools)
	}

	command = strings.ReplaceAll(command, "&&", "|")
	if strings.ContainsAny(command, "&;<>$`(){}\\\n") {
		return false // it may write, or run something else
	}

	for part := range strings.SplitSeq(command, "|") {
		if !isReadingCommand(part) {
			return false
		}
	}
	return true
}

func isReadingCommand(command string) bool {
	words := strings.Fields(command)
	if len(words) < 2 || words[0] != "git" {
		return len(words) > 0 && isListed(words[0], readingPrograms)
	}

	// The option --output writes a file. Quotes and wildcards could hide it.
	mayWrite := strings.Contains(command, "--ou") || strings.ContainsAny(command, `"'*?[`)
	return isListed(words[1], readingGit) && !mayWrite
}

func isListed(name, list string) bool {
	// The first test spares most names the splitting of the list.
	return strings.Contains(list, name) && slices.Contains(strings.Fields(list), name)
}
