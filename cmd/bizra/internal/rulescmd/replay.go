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
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/sdk/wire/describe"
)

type replayOptions struct {
	judgeOptions

	folder string
	list   bool
}

// NewCmdReplay returns `bizra replay`.
func NewCmdReplay() *cobra.Command {
	opts := &replayOptions{}
	cmd := &cobra.Command{
		Use:   "replay [FILE...]",
		Short: "Show what the guard would have done in your past sessions",
		Args:  cobra.ArbitraryArgs,
		Long: `replay reads the transcripts of Claude Code and Codex, and counts the tool calls that the guard would
have denied or asked about. It runs nothing, records nothing and sends no call. It works before "bizra up".

Without files, it reads all transcripts in ~/.claude and ~/.codex, or in $CLAUDE_CONFIG_DIR and $CODEX_HOME. A FILE
may be a folder of transcripts. Calls of subagents count. A call that is in several transcripts counts once.

The guard reads each project as it is today, so it cannot know what was committed at the time of a call.
Conditions see that time, and the earlier calls of the transcript. Calls do not add up toward limits.
Targets are traced to the prompts and results of the same file, so a subagent with its own file is rated alone.
Credentials in the output are masked.`,
		Example: `  bizra replay
  bizra replay --list                              # every question and denial
  bizra replay --constitution policy.yaml          # try other rules
  bizra replay --json --folder shop old/*.jsonl    # transcripts of another machine`,
		RunE: opts.run,
	}

	cmd.Flags().StringVar(&opts.folder, "folder", "", "judge the transcripts as if their project were in this folder")
	cmd.Flags().BoolVar(&opts.list, "list", false, "list every question and denial, with its whole command")
	opts.addJudgeFlags(cmd)
	return cmd
}

func (opts *replayOptions) run(cmd *cobra.Command, paths []string) error {
	active, err := opts.policy(cmd)
	if err != nil {
		return err
	}

	history := hook.History{Evaluator: policy.NewEvaluator(active), List: opts.list}
	if history.Who, err = opts.agent(cmd, active); err != nil {
		return err
	}

	history.Own, _ = userhome.Dir() // without one, the guard knows only ~/.bizra
	if folder := opts.folder; folder != "" {
		if info, err := os.Stat(folder); err != nil || !info.IsDir() || len(paths) == 0 {
			return usage.Errorf("--folder needs a folder that exists, and the transcripts of its project, as in: " +
				"bizra replay --folder shop old/*.jsonl")
		}
		history.Checkout, _ = filepath.Abs(folder) // Stat has found it
	}

	if len(paths) == 0 {
		env, err := agentcli.UserEnv()
		if err != nil {
			return err
		}
		paths = slices.DeleteFunc(agentcli.TranscriptDirs(env), func(folder string) bool {
			return !cli.FileExists(folder)
		})
	}

	files, err := hook.Transcripts(paths)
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
	return cli.Show(cmd, r, func(w io.Writer) { writeReplay(w, r) })
}

func writeReplay(w io.Writer, report *hook.Report) {
	rate := func(n int) string {
		return fmt.Sprintf("%d (%.1f in 1,000)", n, 1000*float64(n)/float64(max(1, report.Calls)))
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
			"unseen   %s of Codex, counted as allowed: input for a running program, or a script that calls tools\n",
			format.Count(report.Unseen, "call", "calls"))
	}
	if report.Skipped > 0 {
		fmt.Fprintf(w, "skipped  %s: broken, or longer than %d MiB\n",
			format.Count(report.Skipped, "line", "lines"), agentcli.EventBytesMax>>20)
	}
	if gone := slices.Sorted(maps.Keys(report.Missing)); len(gone) > 0 {
		most := slices.MaxFunc(gone, func(a, b string) int { return report.Missing[a] - report.Missing[b] })
		fmt.Fprintf(w, "missing  %s, such as %s; calls there were judged without their files\n",
			format.Count(len(gone), "folder", "folders"), terminal.Escape(format.Tilde(most)))
	}

	if report.Calls == 0 {
		fmt.Fprintln(w,
			"\nNo tool call was found. Without files, replay looks in ~/.claude and ~/.codex. To name transcripts: "+
				"bizra replay FILE...")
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
			"\nThe examples show the part that matched. `bizra replay --list` shows every question and denial, "+
				"with its whole command.")
	}

	for _, e := range report.Interruptions {
		var effects []string
		for _, f := range e.Effects {
			effects = append(effects, describe.Does(f))
		}
		fmt.Fprintf(w, "\n%s  %s by rule %s\n  folder   %s\n  %-8s %s\n  matched  %s\n  effects  %s\n",
			terminal.Escape(e.Time), e.Verdict, e.Rule,
			terminal.Escape(e.Dir), terminal.Escape(e.Tool), terminal.Escape(e.Command),
			terminal.Escape(e.Part), strings.Join(effects, "; "))
	}
}
