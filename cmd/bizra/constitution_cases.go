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
	"github.com/bizra/bizra/service/settings"
)

type constitutionTestOptions struct {
	cases string
}

func newConstitutionTestCommand() *cobra.Command {
	opts := &constitutionTestOptions{}
	cmd := &cobra.Command{
		Use:   "test FILE|- --cases DIR",
		Short: "Test a constitution with a folder of cases",
		Args:  takes("a constitution"),
		Long: `test decides about every case in the files *.yaml and *.yml below DIR. It lists the cases with an
unexpected decision. It also lists the rules that decided no case, because no case would fail if you removed them.
Each file has a list of cases:

  - name: deletes the home folder
    expect: deny              # allow, ask or deny
    rule: home-or-system        # optional: the rule that should decide
    effects:
      - {does: delete, what: files, where: home, whole: true}

The exit code is 1 if a decision is not the expected one.`,
		Example: `  bizra constitution test policy.yaml --cases cases/
  bizra constitution default | bizra constitution test - --cases fsm/constitution/testdata/cases --json`,
		RunE: opts.run,
	}

	neededFlag(cmd, &opts.cases, "cases", "folder with the cases", "name the folder with the cases")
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
