// Package logcmd implements the commands for reviewing tool calls: `bizra log`, `bizra approve` and `bizra ui`.
package logcmd

import (
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

type logOptions struct {
	callview.FilterOptions

	dir    string
	limit  int
	follow bool
}

// NewCmdLog returns `bizra log`.
func NewCmdLog() *cobra.Command {
	opts := &logOptions{}
	cmd := cli.Group("log", "Show the audit log of tool calls and their verdicts",
		`List your agents' tool calls, most recent last. For this machine, the log shows directories and
commands, with secrets masked. With a login or --node, it shows calls from every agent in the region,
including the approver, policy version, result and any arguments that the constitution's "disclose"
setting requires. Effects are either declared by the agent or detected in the input it sent.

Each ledger entry with a call is one row, so a call that was held and then approved has two. VERDICT is
the region's decision. On this machine, it is the guard's until the call has reached the ledger.

  allowed   every gate passed, with an approval if one was needed
  held      the call needs approval; APPROVAL shows what became of its request
  denied    a rule or another gate refused the call
  recorded  the region did not evaluate the call, for example because the guard had stopped it,
            or had left it to the agent CLI's prompt

A verdict does not say whether the call ran. RESULT is what the agent reported:

  done, failed  the call ran, and succeeded or failed
  returned      the call ran, but the agent did not say whether it succeeded
  refused       the user declined the call in the agent CLI
  blocked       the guard or the agent CLI did not run the call
  not reported  the call may have run, or may still be running

RULE is prefixed with its layer, as in "region/refunds", unless it is a federation rule. A rule marked
"(audit)" is in audit mode: it would have denied the call or required approval, but was not enforced.

TIME is when the region recorded the call. If the agent claims a time that differs by a minute or more,
both are shown. On this machine, TIME is when the call was made. LLM requests (--tool model) also show
their tier, tokens and cost.

The first search waits for the node to build its call index. If the node cannot confirm that it is up to
date, the command prints the available calls and exits with 1.

To see the details of a call, run "bizra log show ID".`,
		`  bizra log --since 2h --verdict denied,held
  bizra log --effect production --since 7d --node http://10.0.0.7:8420 --token "$TOKEN"
  bizra log --rule region/refunds --since 7d
  bizra log --agent support-bot --effect money --text A-1042
  bizra log -f --dir ~/shop`,
		newCmdShow())
	option.AddCheck(cmd, opts.checkFlags)
	cmd.RunE = opts.WithCalls(opts.run)
	opts.AddNodeFlag(cmd)
	opts.AddFilterFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&opts.dir, "dir", "", "show only calls in this directory or its subdirectories (local log only)")
	f.IntVarP(&opts.limit, "limit", "n", 20, "maximum number of calls to show, or 0 for all")
	f.BoolVarP(&opts.follow, "follow", "f", false, "keep running and print new calls as they arrive")
	return cmd
}

// checkFlags reports a wrong command line before the command waits for a node.
func (opts *logOptions) checkFlags() error {
	if opts.limit < 0 {
		return usage.Errorf("invalid -n %d: must be 0 or greater", opts.limit)
	}
	return opts.checkDir(opts.WantsRegion())
}

func (opts *logOptions) checkDir(isRegion bool) error {
	if opts.dir != "" && isRegion {
		return usage.Errorf("--dir cannot be used with a region, which does not index directories: to search " +
			"the local log of a workstation, use --context none, without --node or BIZRA_NODE")
	}
	return nil
}

func (opts *logOptions) run(cmd *cobra.Command, from callview.Source, _ []string) error {
	_, isLocal := from.(*calllog.Log)
	if err := opts.checkDir(!isLocal); err != nil {
		return err
	}

	query, err := opts.Query(cmd, from)
	if err == nil && opts.dir != "" {
		query.Dir, err = filepath.Abs(opts.dir)
	}
	if err != nil {
		return err
	}

	opts.NoteSource(cmd)
	list := &listing{cmd: cmd, from: from, printer: callview.NewPrinter(cmd)}
	list.printer.Table.Grows, list.printer.HasPartial = opts.follow, query.Partial
	if err := list.printSelected(query, opts.limit); err != nil {
		return err
	}

	switch {
	case list.highest == 0 && !cli.WantsJSON(cmd):
		if err := callview.NoteNoCalls(cmd, from); err != nil {
			return err
		}
	case list.last.FirstEntry > 0 && !list.last.HasMore:
		cli.Note(cmd, "Calls before entry %d are pruned and were not searched.", list.last.FirstEntry)
	}

	if expired := list.last.Expired; expired > 0 {
		cli.Note(cmd, "The texts of %s have expired, and were not searched.", format.Count(expired, "call", "calls"))
	}

	if local, isLocal := from.(*calllog.Log); isLocal && query.Text != "" && local.Home.TeamInvitation() != "" {
		cli.Note(cmd, "This machine's log has no contexts or results. To search those, add --node or --context.")
	}

	callview.NotePartial(cmd, list.last)
	list.printer.NoteMissing(cmd)
	if list.highest > 0 {
		opts.noteWasted(cmd, from, query.Session)
	}
	if list.last.HasMore && !cli.WantsJSON(cmd) {
		cli.Note(cmd, "Showing the latest %d; use `-n 0` to show all.", opts.limit)
	}
	if !opts.follow {
		return nil
	}

	query.After = max(list.highest, 1)
	return list.printer.Follow(cmd, from, query)
}

// listing prints the calls that exist when the command begins.
type listing struct {
	cmd     *cobra.Command
	from    callview.Source
	printer *callview.Printer

	last    *calllog.Selection
	highest int64 // of their numbers; the call that ran last need not be the one that arrived last
}

// printSelected prints the latest calls of a query, or all if limit is 0.
func (l *listing) printSelected(query wire.CallQuery, limit int) error {
	stopWaiting := terminal.ShowWaiting(l.cmd.ErrOrStderr(), "searching")
	defer stopWaiting()

	if limit == 0 {
		return calllog.All(l.cmd.Context(), l.from, query, func(part *calllog.Selection) error {
			stopWaiting()
			l.printer.Table.Grows = l.printer.Table.Grows || part.HasMore
			return l.printPart(part)
		})
	}

	latest, err := calllog.Latest(l.cmd.Context(), l.from, query, limit)
	if err != nil {
		return err
	}
	stopWaiting()
	return l.printPart(latest)
}

func (l *listing) printPart(part *calllog.Selection) error {
	l.last = part
	for i := range part.Calls {
		l.highest = max(l.highest, part.Calls[i].Number)
	}

	if local, isLocal := l.from.(*calllog.Log); isLocal {
		local.Check(l.cmd.Context(), part.Calls)
	}
	return l.printer.List(part.Calls...)
}

func (opts *logOptions) noteWasted(cmd *cobra.Command, from callview.Source, session string) {
	if session == "" || cli.WantsJSON(cmd) {
		return
	}
	if c, err := opts.RegionOf(cmd, from); err == nil {
		defer c.Close()
		if wasted := describe.WastedCalls(callview.SessionTrace(cmd, c, session)); wasted != "" {
			cli.Note(cmd, "%s", wasted)
		}
	}
}
