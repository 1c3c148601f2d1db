package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/fsm/budget"
	"github.com/bizra/bizra/fsm/constitution"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/storage/userfile"
)

func newConstitutionCommand() *cobra.Command {
	return group("constitution", "Show and test a constitution, and put it in force",
		`A constitution is a YAML document with thresholds, limits, and rules about what agents may do. It is
part of the federation document; "bizra constitution apply" puts a changed one in force.`,
		`  bizra constitution show > policy.yaml
  bizra constitution test policy.yaml --cases cases/
  bizra constitution apply policy.yaml`,
		newConstitutionShowCommand(), newConstitutionTestCommand(), newConstitutionUseCommand())
}

type constitutionShowOptions struct {
	clientOptions

	builtIn bool
}

func newConstitutionShowCommand() *cobra.Command {
	opts := &constitutionShowOptions{}
	cmd := &cobra.Command{
		Use:   "show",
		Short: "Print the constitution in force, or the default one",
		Args:  takes(),
		Long: `show prints a constitution in a form that "bizra constitution apply" takes. A region keeps no comments,
so the one in force is printed as JSON, which is valid YAML.`,
		Example: "  bizra constitution show\n  bizra constitution show --default > policy.yaml",
		RunE:    opts.run,
	}

	opts.addNodeFlag(cmd)
	cmd.Flags().BoolVar(&opts.builtIn, "default", false, "print the default constitution, with its comments")
	return cmd
}

func (opts *constitutionShowOptions) run(cmd *cobra.Command, _ []string) error {
	if opts.builtIn && !asJSON(cmd) {
		_, err := cmd.OutOrStdout().Write(constitution.DefaultText())
		return err
	}

	shown := builtInConstitution()
	if !opts.builtIn {
		_, doc, err := opts.dialForDocument(cmd)
		if err != nil {
			return fmt.Errorf("%w\n`bizra constitution show --default` needs no node", err)
		}
		shown = &doc.Constitution
	}

	text := shown.Canonical()
	if !asJSON(cmd) {
		text = must(json.MarshalIndent(json.RawMessage(text), "", "  "))
	}

	_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s\n", text)
	return err
}

func builtInConstitution() *constitution.Constitution { return must(constitution.Default()) }

// readConstitutionText reads a constitution's file, or standard input for "-".
func readConstitutionText(cmd *cobra.Command, path string) ([]byte, error) {
	return readBounded(cmd, path, constitution.DocumentBytesMax, "constitution",
		"`bizra constitution show --default` prints one to start from")
}

// readConstitution reads and checks a constitution. The error lists its mistakes with line and column.
func readConstitution(cmd *cobra.Command, path string) (*constitution.Constitution, error) {
	text, err := readConstitutionText(cmd, path)
	if err != nil {
		return nil, err
	}
	c, err := constitution.Parse(text)
	if err != nil {
		err = fmt.Errorf("no region could adopt the constitution %s; `bizra constitution test` lists its faults:\n%w",
			path, err)
		return nil, userfile.Misread(path, text, userfile.Constitution, err)
	}
	return c, nil
}

type lintReport struct {
	File       string                `json:"file"`
	Valid      bool                  `json:"valid"`
	PolicyHash string                `json:"policy_hash,omitempty"`
	Rules      int                   `json:"rules"`
	Spending   budget.Limits         `json:"spending,omitzero"`
	Problems   constitution.Problems `json:"problems"`
}

func runConstitutionLint(cmd *cobra.Command, args []string) error {
	text, err := readConstitutionText(cmd, args[0])
	if err != nil {
		return err
	}
	if err := userfile.Misread(args[0], text, userfile.Constitution, nil); err != nil {
		return err
	}

	c, err := constitution.Parse(text)
	problems, faulty := errors.AsType[constitution.Problems](err)
	report := lintReport{File: args[0], Problems: append(constitution.Problems{}, problems...)}
	switch {
	case err == nil:
		report.Valid = true
		report.PolicyHash = c.PolicyHash()
		report.Rules = len(c.Rules)
		report.Spending = c.Spending
	case !faulty:
		return err
	}

	if err := show(cmd, report, report.writeTo); err != nil {
		return err
	}
	if !report.Valid {
		return fmt.Errorf("%s has %s and cannot be adopted", args[0], format.Count(len(problems), "fault", "faults"))
	}

	noteLostRules(cmd, args[0], builtInConstitution(), c)
	return nil
}

func (r *lintReport) writeTo(w io.Writer) {
	for _, p := range r.Problems {
		place := r.File
		if p.Line > 0 {
			place = fmt.Sprintf("%s:%d:%d", r.File, p.Line, p.Column)
		}
		if p.Path != "" {
			place += ": " + p.Path
		}
		fmt.Fprintf(w, "%s: %s\n", place, p.Message)
	}

	if r.Valid {
		fmt.Fprintf(w, "%s is valid: %d rules, policy hash %s\n", r.File, r.Rules, r.PolicyHash)
	}
	writeSpending(w, r.Spending)
}

func writeSpending(w io.Writer, limits budget.Limits) {
	if shown := settings.ShowLimits(limits); shown != nil {
		fmt.Fprintf(w, "spending     %s: gateways enforce this, and the region denies no proof for it\n",
			strings.Join(shown, ", "))
	}
}
