package wire

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/pci"
)

// IsShell reports whether a tool is the shell of an agent CLI.
func IsShell(tool string) bool {
	return slices.Contains([]string{"bash", "powershell", "shell", "run_shell_command"}, strings.ToLower(tool))
}

// CommandOf returns the command of a shell call if the command fully describes the call. Otherwise it returns "", and
// the caller must display the tool and all of its arguments.
func CommandOf(tool string, input pci.Value) (command string) {
	if !IsShell(tool) {
		return ""
	}

	for _, field := range input.Fields() {
		switch field.Name {
		case "command":
			command = field.Value.String()
		case "description", "timeout", "run_in_background":
		default:
			return ""
		}
	}
	return command
}
