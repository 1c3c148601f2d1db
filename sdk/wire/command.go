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

// CommandOf returns the command of a shell call, if it can stand for the whole call. Otherwise it returns "", and
// readers must be shown the tool and all arguments.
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
