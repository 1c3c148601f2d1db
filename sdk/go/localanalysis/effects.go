// Package localanalysis derives the effects of a tool call on the local machine, without running the call. Unlike
// the region, it can follow symbolic links and read scripts.
//
// To use it, set the Effects field of a [github.com/bizra/bizra/sdk/go/client.Sender] to [Effects]. It is a separate
// package so that only the programs that need it link the guard.
package localanalysis

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/disk"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/pci"
)

// Effects is like [EffectsIn] but uses the current working directory.
func Effects(
	tool string, input pci.Value, labels map[string][]string, tools effect.Declarations,
) ([]effect.Effect, error) {
	return EffectsIn(".", tool, input, labels, tools)
}

// EffectsIn returns the effects that a call would have if run in the given directory. labels and tools come from the
// constitution. The result is empty if the call has no relevant effects. For any tool, an argument named command or cmd
// is treated as a shell command.
func EffectsIn(
	workDir, tool string, input pci.Value, labels map[string][]string, tools effect.Declarations,
) ([]effect.Effect, error) {
	dir, err := filepath.Abs(workDir)
	if err != nil {
		return nil, fmt.Errorf("get working directory: %w", err)
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return nil, fmt.Errorf("get home directory: %w", err)
	}

	call := guard.Call{
		Tool:     tool,
		Input:    leaderanalysis.Arguments(input),
		Dir:      dir,
		Home:     home,
		Project:  disk.Project(dir, home),
		Declared: tools.Find(tool),
	}

	// The disk shows where a link leads and what a script does. But it must not make a command look harmless,
	// because the caller may run it in another directory.
	byText := guard.New(guard.Config{Labels: labels, EffectsOnly: true})
	byDisk := guard.New(guard.Config{Labels: labels, EffectsOnly: true, ReadFiles: true})
	var findings []guard.Finding
	for _, reading := range call.WithShell() {
		findings = append(findings, byText.Examine(reading)...)
		findings = append(findings, byDisk.Examine(reading)...)
	}

	// Without arguments, finding nothing is no evidence that the call does nothing.
	if len(findings) == 0 && input.Kind() == pci.NullKind {
		return []effect.Effect{effect.UnknownTool()}, nil
	}
	return guard.Effects(findings), nil
}
