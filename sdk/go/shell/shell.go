// Package shell derives the effects of a shell command, for the Effects of a client.Sender. It analyses the command
// with the guard, and never runs it. It is a package of its own so that only programs that record shell commands link
// the guard.
package shell

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/disk"
	"github.com/bizra/bizra/pci"
)

// Effects is [EffectsIn] for this process's working directory.
func Effects(operation string, input pci.Value, labels map[string][]string) ([]effect.Effect, error) {
	return EffectsIn(".", operation, input, labels)
}

// EffectsIn returns what the command of a step would do in a folder. labels has the patterns of each label of the
// constitution. The result is nil if the step has no command, and empty if the command does nothing that matters.
//
// A step has a command if its operation is a shell that the guard knows, such as Bash or run_command, or if its input
// has the field command or cmd. A command is a string or a list of words.
func EffectsIn(folder, operation string, input pci.Value, labels map[string][]string) ([]effect.Effect, error) {
	var decoded any
	if err := json.Unmarshal(input.AppendCanonical(nil), &decoded); err != nil {
		return nil, fmt.Errorf("read the input: %w", err)
	}
	arguments, isObject := decoded.(map[string]any)
	if !isObject {
		arguments = map[string]any{"input": decoded}
	}

	tool := operation
	if _, isShell := guard.Subject(operation, arguments); !isShell {
		if arguments["command"] == nil && arguments["cmd"] == nil {
			return nil, nil
		}
		tool = "Bash"
	}

	dir, err := filepath.Abs(folder)
	if err != nil {
		return nil, fmt.Errorf("find the working directory: %w", err)
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return nil, fmt.Errorf("find the home folder: %w", err)
	}

	call := guard.Call{Tool: tool, Input: arguments, Dir: dir, Home: home, Project: disk.Project(dir, home)}

	// The disk shows where a link leads and what a script does. But it must not make a command look harmless,
	// because the caller may run it in another folder.
	byText := guard.New(guard.Config{Labels: labels}).Examine(call)
	byDisk := guard.New(guard.Config{Labels: labels, ReadFiles: true}).Examine(call)
	return guard.Effects(append(byText, byDisk...)), nil
}
