package rulescmd

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/hook"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/sdk/wire/describe"
)

type replayOptions struct {
	evaluationOptions

	dir   string
	list  bool
	since string
}

// NewCmdReplay returns `bizra replay`.
func NewCmdReplay() *cobra.Command {
	opts := &replayOptions{}
	cmd := &cobra.Command{
		Use:   "replay [FILE...]",
		Short: "Replay past sessions against the rules",
		Args:  cobra.ArbitraryArgs,
		Long: `Replay Claude Code and Codex transcripts, and count the tool calls that would have been denied or
required approval. Nothing is run, recorded or sent, and you don't need to run "bizra up" first.

By default, the command reads all transcripts in ~/.claude and ~/.codex (or $CLAUDE_CONFIG_DIR and
$CODEX_HOME). FILE can also be a directory. Subagent calls are included, and a call that appears in
several transcripts is counted once. Credentials in the output are masked. If undeclared tools would
have required approval, the report ends with their declarations, for you to review and paste into a
constitution.

The guard sees each project as it is today, so it can't tell what was committed when a call was made.
Conditions see the call's original time and the earlier calls in its transcript, but calls don't
count toward limits. Targets are traced only to prompts and results in the same file, so a subagent
with its own file is evaluated separately.

With --since, replay reads your region's ledger instead of transcripts. It evaluates each recorded call
against both the active rules and --constitution, and counts the decisions that would change. Conditions
and sums use the arguments that the region has. If those are private, masked or erased, the result is
"unknown": test such rules in audit mode ("audit: true"). The command also warns about arguments that
no recorded call has, and currencies that no rule reads.`,
		Example: `  bizra replay
  bizra replay --list                              # every approval prompt and denial
  bizra replay --constitution policy.yaml          # try other rules
  bizra replay --json --dir shop old/*.jsonl       # transcripts from another machine
  bizra replay --constitution rules.yaml --layer region --since 7d`,
		RunE: opts.run,
	}

	cmd.Flags().StringVar(&opts.dir, "dir", "", "evaluate the transcripts as if their project were in "+
		"this directory")
	cmd.Flags().BoolVar(&opts.list, "list", false, "list every approval prompt and denial, with the full command")
	cmd.Flags().StringVar(&opts.since, "since", "",
		"replay the region's calls since this `time`, such as 2h, 7d or a date; requires --constitution")
	opts.addEvaluationFlags(cmd)
	return cmd
}

func (opts *replayOptions) run(cmd *cobra.Command, paths []string) error {
	switch {
	case !option.IsGiven(cmd, "since"):
		return opts.replayTranscripts(cmd, paths)
	case opts.constitution == "":
		return usage.Errorf("--since requires --constitution FILE")
	case len(paths) > 0 || opts.dir != "" || opts.list || opts.describesAgent():
		return usage.Errorf("--since cannot be combined with transcripts, --dir, --list, --agent, --owner or --teams")
	default:
		return opts.dryRun(cmd, opts.constitution)
	}
}

func (opts *replayOptions) replayTranscripts(cmd *cobra.Command, paths []string) error {
	active, err := opts.loadPolicy(cmd)
	if err != nil {
		return err
	}

	history := hook.History{Evaluator: policy.NewEvaluator(active), List: opts.list}
	if history.Who, err = opts.resolveAgent(cmd, active); err != nil {
		return err
	}

	history.Own, _ = userhome.Dir() // without one, the guard knows only ~/.bizra
	if dir := opts.dir; dir != "" {
		if info, err := os.Stat(dir); err != nil || !info.IsDir() || len(paths) == 0 {
			return usage.Errorf("--dir requires an existing directory and its project's transcripts, as in " +
				"`bizra replay --dir shop old/*.jsonl`")
		}
		history.Checkout, _ = filepath.Abs(dir) // Stat has found it
	}

	if len(paths) == 0 {
		env, err := agentcli.UserEnv()
		if err != nil {
			return err
		}
		paths = slices.DeleteFunc(agentcli.TranscriptDirs(env), func(dir string) bool {
			return !cli.FileExists(dir)
		})
	}

	files, err := hook.FindTranscripts(paths)
	if err != nil {
		return err
	}

	bar := terminal.NewProgress(cmd.ErrOrStderr(), "transcripts", int64(max(1, len(files))), false)
	history.Progress = func(done int) { bar.Set(int64(done)) }
	r, err := history.Replay(cmd.Context(), files)
	bar.Finish()
	if err != nil {
		return err
	}
	return cli.Show(cmd, r, func(w io.Writer) {
		writeReplay(w, r)
		writeDeclarations(w, r)
	})
}

func writeReplay(w io.Writer, report *hook.Report) {
	rate := func(n int) string {
		return fmt.Sprintf("%d (%.1f per 1,000)", n, 1000*float64(n)/float64(max(1, report.Calls)))
	}
	fmt.Fprintf(w, "calls    %d in %s\nasked    %s\ndenied   %s\n",
		report.Calls, format.Count(report.Transcripts, "transcript", "transcripts"), rate(report.Asked),
		rate(report.Denied))
	if report.BudgetTrips+report.BreakerTrips > 0 {
		fmt.Fprintf(w, "tripped  the budget in %s, and the circuit breaker %s\n",
			format.Count(report.BudgetTrips, "turn", "turns"), format.Count(report.BreakerTrips, "time", "times"))
	}
	if report.Unseen > 0 {
		fmt.Fprintf(w,
			"unseen   %s from Codex, counted as allowed: input to a running program, or a script that calls tools\n",
			format.Count(report.Unseen, "call", "calls"))
	}
	if report.Skipped > 0 {
		fmt.Fprintf(w, "skipped  %s: malformed, or larger than %d MiB\n",
			format.Count(report.Skipped, "line", "lines"), agentcli.EventBytesMax>>20)
	}
	if gone := slices.Sorted(maps.Keys(report.Missing)); len(gone) > 0 {
		most := slices.MaxFunc(gone, func(a, b string) int { return report.Missing[a] - report.Missing[b] })
		fmt.Fprintf(w, "missing  %s, such as %s; calls there were evaluated without their files\n",
			format.Count(len(gone), "directory", "directories"), terminal.Escape(format.Tilde(most)))
	}

	if report.Calls == 0 {
		fmt.Fprintln(w,
			"\nNo tool calls found. By default, replay searches ~/.claude and ~/.codex. To specify transcripts, "+
				"run `bizra replay FILE...`.")
	}

	verbs := map[effect.Verdict]string{effect.Ask: "asked", effect.Deny: "denied"}
	for _, rule := range report.Rules {
		fmt.Fprintf(w, "\n%s: %s %s\n", rule.Rule, verbs[rule.Verdict], rate(rule.Count))
		for _, e := range rule.Examples {
			fmt.Fprintf(w, "  %s\n    %s in %s, %.10s\n",
				terminal.Escape(cmp.Or(e.Part, e.Command)), terminal.Escape(e.Tool),
				terminal.Escape(format.Tilde(e.Dir)), terminal.Escape(e.Time))
		}
	}

	if len(report.Rules) > 0 && len(report.Interruptions) == 0 {
		fmt.Fprintln(w,
			"\nThe examples show only the part that matched. "+
				"Run `bizra replay --list` to see every approval prompt and denial with the full command.")
	}

	for _, e := range report.Interruptions {
		var effects []string
		for _, f := range e.Effects {
			effects = append(effects, describe.EffectWithLabels(f))
		}
		fmt.Fprintf(w, "\n%s  %s by rule %s\n  dir      %s\n  %-8s %s\n  matched  %s\n  effects  %s\n",
			terminal.Escape(e.Time), e.Verdict, e.Rule,
			terminal.Escape(e.Dir), terminal.Escape(e.Tool), terminal.Escape(e.Command),
			terminal.Escape(e.Part), strings.Join(effects, "; "))
	}
}
