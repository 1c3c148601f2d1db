package rulescmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/rulefile"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/internal/usertext"
)

type lintReport struct {
	File       string                `json:"file"`
	Layer      effect.Layer          `json:"layer"`
	Valid      bool                  `json:"valid"`
	PolicyHash string                `json:"policy_hash,omitempty"`
	Rules      int                   `json:"rules"`
	Budget     budget.Limits         `json:"budget,omitzero"`
	Problems   constitution.Problems `json:"problems"`
	Warnings   constitution.Problems `json:"warnings,omitempty"`
}

func (opts *checkOptions) lintFile(cmd *cobra.Command, path string) error {
	report := &lintReport{File: path, Layer: opts.layer(), Problems: constitution.Problems{}}
	file, err := opts.readLayer(cmd, path)
	if errors.As(err, &report.Problems) {
		faults := format.Count(len(report.Problems), "error", "errors")
		return cmp.Or(cli.Show(cmd, report, report.writeTo),
			fmt.Errorf("%s has %s and cannot be adopted", path, faults))
	}
	if err != nil {
		return err
	}

	report.Valid = true
	report.Rules = len(file.Layer.Rules)
	report.Warnings = file.Warnings
	rulefile.NoteWarnings(cmd, path, file)
	if whole := file.Constitution; whole != nil {
		report.PolicyHash = whole.PolicyHash()
		report.Budget = whole.Budget.Limits
		rulefile.NoteChanges(cmd, path, rulefile.DefaultConstitution(), whole)
	}
	return cli.Show(cmd, report, report.writeTo)
}

func (r *lintReport) writeTo(w io.Writer) {
	for _, problem := range r.Problems {
		fmt.Fprintf(w, "%s: %s\n", rulefile.FormatPosition(r.File, problem), terminal.Escape(problem.Message))
	}

	rules := format.Count(r.Rules, "rule", "rules")
	if r.PolicyHash != "" {
		fmt.Fprintf(w, "%s is valid: %s, policy hash %s\n", r.File, rules, r.PolicyHash)
	} else if r.Valid {
		fmt.Fprintf(w, "%s is valid: %s in the %s layer\n", r.File, rules, r.Layer)
	}
	writeModelBudget(w, r.Budget)
}

func (opts *checkOptions) runTestCases(cmd *cobra.Command, path string) error {
	file, err := opts.readLayer(cmd, path)
	if err != nil {
		return err
	}
	rulefile.NoteWarnings(cmd, path, file)

	cases, err := opts.readCases(cmd)
	if err != nil {
		return fmt.Errorf("read test cases from %s: %w", opts.cases, err)
	}

	dir, err := os.Getwd()
	if err != nil {
		return err
	}
	own, _ := userhome.Dir() // without one, the guard knows only ~/.bizra
	report, err := file.Test(cases, dir, own)
	if err != nil {
		return err
	}

	err = cli.Show(cmd, report, func(w io.Writer) { writeCaseReport(w, report) })
	if err == nil && !report.OK {
		err = fmt.Errorf("%d of %s failed", len(report.Failed), format.Count(report.Cases, "case", "cases"))
	}
	return err
}

func (opts *checkOptions) readCases(cmd *cobra.Command) ([]constitution.Case, error) {
	if info, err := os.Stat(opts.cases); err == nil && info.IsDir() {
		return constitution.ReadCases(textFiles{os.DirFS(opts.cases)})
	}

	text, err := cli.ReadInput(cmd, opts.cases, constitution.DocumentBytesMax, "test case file",
		"specify a file containing a list of cases, or a directory of such files")
	if err != nil {
		return nil, err
	}
	return constitution.ParseCases(opts.cases, text)
}

// textFiles is a directory whose files are read as text.
type textFiles struct{ fs.FS }

// ReadFile implements [fs.ReadFileFS].
func (t textFiles) ReadFile(name string) ([]byte, error) {
	content, err := fs.ReadFile(t.FS, name)
	return usertext.Decode(content), err
}

// writeCaseReport names the user's own rules that decided no case. It only counts the built-in ones.
func writeCaseReport(w io.Writer, report *lint.CaseReport) {
	for _, failed := range report.Failed {
		fmt.Fprintln(w, terminal.Escape(failed.Message))
	}
	fmt.Fprintf(w, "%d of %s passed\n", report.Cases-len(report.Failed), format.Count(report.Cases, "case", "cases"))

	builtIn := settings.DefaultPolicy().Rules
	own := slices.DeleteFunc(slices.Clone(report.UnusedRules), func(name string) bool {
		return slices.ContainsFunc(builtIn, func(r effect.Rule) bool { return r.Name == name })
	})
	if len(own) > 0 {
		fmt.Fprintf(w, "rules not covered by any case: %s\n", strings.Join(own, ", "))
	}
	if others := len(report.UnusedRules) - len(own); others > 0 {
		fmt.Fprintf(w, "built-in rules not covered by any case: %d; use --json to list them\n", others)
	}
}

func (opts *replayOptions) dryRun(cmd *cobra.Command, path string) (err error) {
	if opts.isLocal() {
		return usage.Errorf("--since only applies to region-wide rules; to test this file on past sessions, run "+
			"`bizra replay --layer %s --constitution %s`", opts.layer(), format.Shell(path))
	}

	run := &lint.DryRun{Until: time.Now()}
	if run.Since, err = option.ParseTime("since", opts.since); err != nil {
		return err
	}

	region, err := opts.dialRegion(cmd)
	if err != nil {
		return err
	}
	active, err := lint.Fetch(cmd.Context(), region)
	if err != nil {
		return err
	}
	file, err := rulefile.Read(cmd, path, opts.layer(), settings.PolicyOf(active.Constitution))
	if err != nil {
		return err
	}
	if run.Agents, err = lint.Agents(cmd.Context(), region); err != nil {
		return err
	}

	file.CheckNames(run.Agents)
	rulefile.NoteWarnings(cmd, path, file)
	if slices.ContainsFunc(file.Layer.Rules, func(rule effect.Rule) bool { return rule.Audit }) {
		cli.Note(cmd, "Rules in audit mode don't affect decisions. To see their effect, remove `audit: true`.")
	}

	run.Active = active.Policy()
	run.Next = active.With(file)
	run.Survey = lint.NewSurvey(file, run.Next, run.Agents)
	impact, err := run.Run(cmd.Context(), opts.recordedCalls(cmd, region))
	if err != nil {
		return err
	}
	rulefile.NoteProblems(cmd, path, impact.Warnings)
	return cli.Show(cmd, impact, func(w io.Writer) { writeImpact(w, impact) })
}

func writeImpact(w io.Writer, impact *lint.Impact) {
	fmt.Fprintf(w, "%s: %d would be decided differently, %d unknown\n",
		format.Count(impact.Calls, "call", "calls"), impact.Changed, impact.Unknown)

	if len(impact.Changes) > 0 {
		fmt.Fprintln(w, "\nCALLS\tCHANGE\tRULE\tAGENT\tTOOL\tENTRY")
	}
	for _, change := range impact.Changes {
		what := fmt.Sprintf("%s to %s", change.From, change.To)
		if change.FromBy != change.ToBy {
			what = fmt.Sprintf("by %s to by %s", cmp.Or(change.FromBy, "anyone"), cmp.Or(change.ToBy, "anyone"))
		}
		if change.Unknown != "" {
			what = "unknown: " + change.Unknown
		}
		fmt.Fprintf(w, "%d\t%s\t%s\t%s\t%s\t%s\n",
			change.Calls,
			what, change.Rule, terminal.Escape(change.Agent), terminal.Escape(change.Tool), change.Example)
	}

	if impact.Unknown > 0 {
		fmt.Fprintln(w, "\nThe region lacks facts about the unknown calls, such as private, masked or erased "+
			"arguments. To learn more, apply a new rule with `audit: true`, or test individual calls with "+
			"`bizra check --cases`.")
	}
}
