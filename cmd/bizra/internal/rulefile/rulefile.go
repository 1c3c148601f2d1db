// Package rulefile reads a constitution, or another layer of rules, from a file specified on the command line. It
// prints the file's warnings, and prompts before a change removes rules. It does not activate rules.
package rulefile

import (
	"bytes"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/storage/userfile"
)

// Read reads and checks the file of a layer, or standard input for "-". All commands read rules through it. For
// a file with mistakes, the error wraps [constitution.Problems].
func Read(cmd *cobra.Command, path string, of effect.Layer, below *settings.Policy) (*lint.File, error) {
	text, err := cli.ReadInput(cmd, path, constitution.DocumentBytesMax, "constitution",
		"run `bizra constitution show --default` to print a template")
	if err != nil {
		return nil, err
	}

	// A failed redirection or pipe leaves an empty file, which would be a valid layer without rules.
	if of != effect.FederationLayer && len(bytes.TrimSpace(text)) == 0 {
		return nil, fmt.Errorf("%s is empty: for a layer without rules, write `version: 1` in it", path)
	}

	file, err := lint.Read(text, of, below)
	if err == nil {
		return file, nil
	}
	if of != effect.FederationLayer {
		err = fmt.Errorf("%s is not a valid %s rules file:\n%w", path, of, err)
		return nil, userfile.ParseError(path, text, userfile.Constitution, err)
	}

	if _, asLayer := constitution.ParseLayer(text, effect.RegionLayer, DefaultConstitution().Labels); asLayer == nil {
		if _, asWhole := constitution.Parse(text); asWhole != nil {
			cli.Note(cmd, "If %s only adds rules to a constitution, add --layer region, person or project.", path)
		}
	}
	err = fmt.Errorf("invalid constitution %s:\n%w", path, err)
	return nil, userfile.ParseError(path, text, userfile.Constitution, err)
}

// ReadConstitution reads the federation's layer, and tells the user its warnings.
func ReadConstitution(cmd *cobra.Command, path string) (*constitution.Constitution, error) {
	file, err := Read(cmd, path, effect.FederationLayer, nil)
	if err != nil {
		return nil, err
	}

	NoteWarnings(cmd, path, file)
	return file.Constitution, nil
}

// ReadReplacement returns the constitution in --constitution, or was if there is none.
func ReadReplacement(
	cmd *cobra.Command, path string, was *constitution.Constitution,
) (*constitution.Constitution, error) {
	if path == "" {
		return was, nil
	}
	chosen, err := ReadConstitution(cmd, path)
	if err == nil {
		NoteChanges(cmd, path, was, chosen)
	}
	return chosen, err
}

// DefaultConstitution returns the built-in constitution.
func DefaultConstitution() *constitution.Constitution { return cli.Must(constitution.Default()) }

// NoteWarnings prints the warnings about a file to standard error.
func NoteWarnings(cmd *cobra.Command, path string, file *lint.File) {
	NoteProblems(cmd, path, file.Warnings)
}

// NoteProblems prints warnings about the file at path to standard error.
func NoteProblems(cmd *cobra.Command, path string, warnings constitution.Problems) {
	for _, warning := range warnings {
		cli.Note(cmd, "%s: warning: %s", FormatPosition(path, warning), terminal.Escape(warning.Message))
	}
}

// FormatPosition writes a place in the form that editors understand.
func FormatPosition(path string, problem constitution.Problem) string {
	if problem.Line > 0 {
		path = fmt.Sprintf("%s:%d:%d", path, problem.Line, problem.Column)
	}
	if problem.Path != "" {
		path += ": " + terminal.Escape(problem.Path)
	}
	return path
}
