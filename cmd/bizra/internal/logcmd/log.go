// Package logcmd implements the commands with which a person reviews tool calls: `bizra log`, `bizra approve` and
// `bizra ui`.
package logcmd

import (
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/sdk/wire/describe"
)

type logOptions struct {
	callview.FilterOptions

	folder string
	limit  int
	follow bool
}

// NewCmdLog returns `bizra log`.
func NewCmdLog() *cobra.Command {
	opts := &logOptions{}
	cmd := cli.Group("log", "Show what agents did, and the decisions",
		`log lists the calls of your agents, the newest last. On your machine it shows folders and commands, with
secrets masked. With a login or --node it shows the calls of all agents of a region. The region knows the effects
that an agent claims, and adds those that it finds in any input that it gets.

  allowed     no rule was against it            denied       by the rule, so it did not run
  waiting     for a person: "bizra approve"     approved     by a person, and then cleared to run
  rejected    by a person                       expired      nobody decided in time
  would deny  in the mode "observe"             unchecked    the agent CLI did not ask
  approved, unused   a person approved it, but the agent has not run it; select it with --decision unused
  not judged  it was allowed, but the guard does not know the tool; or the region only recorded it
  …, failed   it ran, and its tool reported a fault or its output shows a failed check
  …, refused  a person refused it in the agent CLI
  …, not run  the agent CLI did not run it
  …, reported not run   the same in a region's log, where it is only the agent's word

One call is one row: its request, the decision, the call and its result. A region shows the arguments that "disclose"
in its constitution demands, who approved the call, the version of the policy, and the result or "not reported".

RULE begins with its layer, as in "region/refunds", unless it is the federation's. A rule with "(trial)" would have
denied the call or asked, but is only recorded.

A request to a model shows its tier, its tokens and its cost. "--tool model" selects these calls.

TIME is when a call ran, as its machine says. If the region recorded it more than a minute later, that time stands
beside it.

A node builds its index of calls at the first search, and log waits for that. If the node cannot confirm that it is up
to date, log shows the calls that it has, and exits with 1.

Give the ID to "bizra log show" to see details, or to "bizra approve" if the call waits.`,
		`  bizra log --since 2h --denied
  bizra log --effect production --since 7d --node http://10.0.0.7:8420 --token "$TOKEN"
  bizra log --rule region/refunds --since 7d
  bizra log --agent support-bot --effect money --text A-1042
  bizra log -f --folder ~/shop
  bizra log show 1      # the newest`,
		newCmdShow())
	option.AddCheck(cmd, opts.checkFlags)
	cmd.RunE = opts.WithCalls(opts.run)
	opts.AddNodeFlag(cmd)
	opts.AddFilterFlags(cmd)
	opts.AddRowFilterFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&opts.folder, "folder", "", "only calls in this folder or below it")
	f.IntVarP(&opts.limit, "limit", "n", 20, "maximum number of calls; 0: all")
	f.BoolVarP(&opts.follow, "follow", "f", false, "keep running, and print new calls")
	return cmd
}

// checkFlags reports a wrong command line before the command waits for a node.
func (opts *logOptions) checkFlags() error {
	if opts.limit < 0 {
		return usage.Errorf("-n %d: it must be 0 or more", opts.limit)
	}

	_, err := opts.newLogFilter()
	return err
}

func (opts *logOptions) newLogFilter() (f calllog.Filter, err error) {
	if f, err = opts.RowFilter(); err != nil {
		return f, err
	}
	if opts.folder != "" {
		if opts.WantsRegion() {
			return f, usage.Errorf("--folder: a region does not know folders: leave out --node, " +
				"and unset BIZRA_NODE; after a login, add --context none")
		}
		f.Dir, err = filepath.Abs(opts.folder)
	}

	return f, err
}

func (opts *logOptions) run(cmd *cobra.Command, from callview.Source, _ []string) error {
	query, err := opts.Query(cmd, from)
	if err != nil {
		return err
	}

	filter, err := opts.newLogFilter()
	if err != nil {
		return err
	}

	opts.NoteSource(cmd)
	chosen, more, firstEntry, err := calllog.Latest(cmd.Context(), from, query, &filter, opts.limit)
	if err != nil {
		return err
	}

	switch {
	case len(chosen) == 0 && !cli.WantsJSON(cmd):
		if err := callview.NoteNoCalls(cmd, from); err != nil || !opts.follow {
			return err
		}
	case firstEntry > 0 && !more:
		cli.Note(cmd, "The calls before entry %d are pruned, and were not searched.", firstEntry)
	}

	if l, ok := from.(*calllog.Log); ok {
		l.MarkChanged(cmd.Context(), chosen)
	}

	printer := callview.NewPrinter(cmd)
	printer.Table.Grows = opts.follow
	if err := printer.List(chosen...); err != nil {
		return err
	}

	printer.NoteMissing(cmd, chosen, opts.FlagText())
	opts.noteWasted(cmd, from, query.Session)
	if more && !cli.WantsJSON(cmd) {
		cli.Note(cmd, "These are the newest %d; `-n 0` shows all.", opts.limit)
	}
	if !opts.follow {
		return nil
	}

	// Continue after the highest number. The call that ran last need not be the one that arrived last.
	query.After = 1
	for i := range chosen {
		query.After = max(query.After, chosen[i].Number)
	}
	return printer.Follow(cmd, from, query, &filter)
}

func (opts *logOptions) noteWasted(cmd *cobra.Command, from callview.Source, session string) {
	if session == "" || cli.WantsJSON(cmd) {
		return
	}
	if c, err := opts.RegionOf(cmd, from); err == nil {
		defer c.Close()
		if wasted := describe.Wasted(callview.SessionTrace(cmd, c, session)); wasted != "" {
			cli.Note(cmd, "%s", wasted)
		}
	}
}
