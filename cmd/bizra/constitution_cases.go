package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/fsm/constitution"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/service/govern"
	"github.com/bizra/bizra/service/settings"
)

type constitutionTestOptions struct {
	cases string
}

func newConstitutionTestCommand() *cobra.Command {
	opts := &constitutionTestOptions{}
	cmd := &cobra.Command{
		Use:   "test FILE|- [--cases DIR]",
		Short: "Check a constitution for mistakes, and test it with cases",
		Args:  takes("a constitution"),
		Long: `test checks whether a region could adopt a constitution. It prints each fault with line and column, or
else the policy hash that proofs must carry. Spacing, comments and the order of fields do not change that hash.

With --cases, it decides about every case in the files *.yaml and *.yml below DIR. It lists the cases with an
unexpected decision. It also lists the rules that decided no case, because no case would fail if you removed them.
Each file has a list of cases:

  - name: deletes the home folder
    expect: deny              # allow, ask or deny
    rule: home-or-system        # optional: the rule that should decide
    effects:
      - {does: delete, what: files, where: home, whole: true}
  - name: overwrites the main branch
    expect: deny
    command: git push --force origin main    # judged in this folder, as by "bizra check"

The exit code is 1 if there is a fault, or if a decision is not the expected one.`,
		Example: `  bizra constitution test policy.yaml --cases cases/
  bizra constitution test policy.yaml`,
		RunE: opts.run,
	}

	cmd.Flags().StringVar(&opts.cases, "cases", "", "folder with the cases")
	return cmd
}

// caseReport is the result of a folder of cases.
type caseReport struct {
	OK          bool         `json:"ok"`
	Cases       int          `json:"cases"`
	Failed      []failedCase `json:"failed"`
	UnusedRules []string     `json:"unused_rules"`
}

type failedCase struct {
	File    string         `json:"file"`
	Line    int            `json:"line"`
	Name    string         `json:"name"`
	Expect  effect.Verdict `json:"expect"`
	Decided effect.Verdict `json:"decided"`
	Rule    string         `json:"rule,omitempty"` // rule that decided
	Message string         `json:"message"`
}

func (opts *constitutionTestOptions) run(cmd *cobra.Command, args []string) error {
	if !isGiven(cmd, "cases") {
		return runConstitutionLint(cmd, args)
	}

	chosen, err := readConstitution(cmd, args[0])
	if err != nil {
		return err
	}

	info, err := os.Stat(opts.cases)
	isFile := err == nil && !info.IsDir()
	if isFile || errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("--cases %s is not a folder: put the files *.yaml with the cases into one", opts.cases)
	}

	cases, err := constitution.ReadCases(os.DirFS(opts.cases))
	if err != nil {
		return fmt.Errorf("read the cases of %s: %w", opts.cases, err)
	}

	if err := addEffects(cases, chosen); err != nil {
		return err
	}

	results := chosen.Run(cases)
	report := caseReport{
		Cases:       len(cases),
		Failed:      []failedCase{},
		UnusedRules: append([]string{}, chosen.Unused(results)...),
	}

	text, ok := constitution.Report(results)
	report.OK = ok
	for _, r := range results {
		if !r.OK {
			report.Failed = append(report.Failed, failedCase{
				File:    r.Case.File,
				Line:    r.Case.Line,
				Name:    r.Case.Name,
				Expect:  r.Case.Expect,
				Decided: r.Decision.Verdict,
				Rule:    r.Rule,
				Message: r.String(),
			})
		}
	}

	if len(report.UnusedRules) > 0 {
		text += report.describeUnused()
	}

	err = showf(cmd, report, "%s\n", text)
	if err == nil && !ok {
		err = fmt.Errorf("%d of %d cases have an unexpected decision", len(report.Failed), len(cases))
	}
	return err
}

// addEffects gives each case with a command the effects that the guard finds in it.
func addEffects(cases []constitution.Case, chosen *constitution.Constitution) error {
	folder, err := os.Getwd()
	if err != nil {
		return err
	}

	own, _ := userhome.Dir() // without one, the guard knows only ~/.bizra
	judge := govern.NewJudge(settings.PolicyOf(chosen))
	for i := range cases {
		if command := cases[i].Command; command != "" {
			cases[i].Effects = judge.CheckCommand(command, folder, own).Effects
		}
	}
	return nil
}

// describeUnused names the user's own rules that decided no case. It only counts the built-in ones.
func (report *caseReport) describeUnused() (text string) {
	builtIn := settings.DefaultPolicy().Rules
	own := slices.DeleteFunc(slices.Clone(report.UnusedRules), func(name string) bool {
		return slices.ContainsFunc(builtIn, func(r effect.Rule) bool { return r.Name == name })
	})

	if len(own) > 0 {
		text += "\nrules that decided no case: " + strings.Join(own, ", ")
	}
	if others := len(report.UnusedRules) - len(own); others > 0 {
		text += fmt.Sprintf("\nbuilt-in rules that decided no case: %d; --json lists them", others)
	}
	return text
}
