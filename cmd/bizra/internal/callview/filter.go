package callview

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// FilterOptions select calls.
type FilterOptions struct {
	SourceOptions

	since   string
	until   string
	agent   string
	person  string
	effect  string
	result  string
	by      string
	tool    string
	rule    string
	session string
	text    string
	partial bool

	verdicts []string
}

// AddFilterFlags adds the filters that the index supports.
func (opts *FilterOptions) AddFilterFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&opts.since, "since", "",
		"show only calls since this time: today, 2h, 3d, 2026-12-01 or 2026-12-01T14:00")
	f.StringVar(&opts.until, "until", "", "show only calls before this time")
	f.StringVar(&opts.agent, "agent", "", "show only calls from this agent CLI (such as claude), agent "+
		"invitation or agent_id")
	f.StringVar(&opts.person, "person", "", "show only calls from agents that this person is responsible for")
	f.StringVar(&opts.effect, "effect", "",
		"show only calls whose effects contain these words, such as delete, secret or production")
	opts.addOutcomeFlags(cmd)
	f.StringVar(&opts.by, "by", "", "show only calls decided by this approver; use \"prompt\" for calls that the "+
		"agent CLI's prompt let run")
	f.StringVar(&opts.tool, "tool", "", "show only calls to this tool, in any case; mcp__* matches a prefix")
	f.StringVar(&opts.rule, "rule", "", "show only calls that this rule decided, or would have decided in audit mode")
	f.StringVar(&opts.session, "session", "", "show only calls in this conversation or ledger session")
	f.StringVar(&opts.text, "text", "", "show only calls whose command, arguments or context have these whole words "+
		`or values; "Ann Lee" in quotes is one value, and * at the start or end of a word matches anything`)
	f.BoolVar(&opts.partial, "partial", false, "with --text, also show the calls that have it only as a part of a "+
		"word, in another Unicode form, percent-encoded, or in a result or a reason")
}

// addOutcomeFlags adds --verdict and --result. A misspelled value is an error, because it would match no calls.
func (opts *FilterOptions) addOutcomeFlags(cmd *cobra.Command) {
	verdicts := strings.Join(outcome.Verdicts(), ", ")
	cmd.Flags().StringSliceVar(&opts.verdicts, "verdict", nil, "show only calls with one of these verdicts: "+verdicts)
	option.Restrict(cmd, "verdict", &opts.verdicts, "must be one or more of "+verdicts, func(given []string) bool {
		return !slices.Contains(given, "") && (&wire.CallQuery{Verdict: strings.Join(given, ",")}).CheckOutcome() == nil
	})

	results := wire.Results()
	names := strings.Join(results, ", ")
	cmd.Flags().StringVar(&opts.result, "result", "", "show only calls with this reported result: "+names)
	option.Restrict(cmd, "result", &opts.result, "must be one of "+names, option.OneOf(results...))
}

// HasFilter reports whether any filter is set.
func (opts *FilterOptions) HasFilter() bool {
	return cmp.Or(opts.since, opts.until, opts.agent, opts.person, opts.effect, opts.result,
		opts.by, opts.tool, opts.rule, opts.session, opts.text) != "" || len(opts.verdicts) > 0 || opts.partial
}

// Query returns the query from the filters on the command line. from may be nil.
func (opts *FilterOptions) Query(cmd *cobra.Command, from Source) (query wire.CallQuery, err error) {
	query = wire.CallQuery{
		Agent:   opts.agent,
		Person:  opts.person,
		Effect:  opts.effect,
		Verdict: strings.Join(opts.verdicts, ","),
		Result:  opts.result,
		By:      opts.by,
		Tool:    opts.tool,
		Rule:    opts.rule,
		Session: opts.session,
		Text:    opts.text,
		Partial: opts.partial,
	}

	// A script whose variable is unset would list every customer.
	if cmd.Flags().Changed("text") && strings.TrimSpace(opts.text) == "" {
		return query, usage.Errorf("--text is empty: specify what to search for, or omit the flag")
	}
	if opts.partial && opts.text == "" {
		return query, usage.Errorf("--partial requires --text")
	}

	if query.Since, err = option.ParseTime("since", opts.since); err != nil {
		return query, err
	}
	if query.Until, err = option.ParseTime("until", opts.until); err != nil {
		return query, err
	}
	if err := format.CheckPeriod(query.Since, query.Until); err != nil {
		return query, usage.Errorf("--since and --until: %w", err)
	}

	if c := agentcli.Lookup(query.Agent); c != nil {
		query.Agent = c.Agent
		return query, nil
	}

	// An agent without any call on this machine may be a misspelled name.
	if _, local := from.(*calllog.Log); local && query.Agent != "" {
		known, err := from.List(cmd.Context(), wire.CallQuery{Agent: query.Agent, Limit: 1})
		if err == nil && len(known.Calls) == 0 {
			err = usage.Errorf(
				"no calls found for --agent %q: must be %s, or an agent_id from `bizra agent list`",
				query.Agent, agentcli.Names())
		}
		return query, err
	}

	return query, nil
}

// NoteNoCalls explains an empty list of calls. It returns an error if the source does not know that there are none.
func NoteNoCalls(cmd *cobra.Command, from Source) error {
	if err := checkComplete(from); err != nil {
		return err
	}
	latest, err := from.List(cmd.Context(), wire.CallQuery{Limit: 1})
	if err != nil {
		return err
	}

	isFiltered := false
	cmd.Flags().Visit(func(f *pflag.Flag) {
		selectsNothing := []string{target.NodeFlag, target.TokenFlag, target.ContextFlag, "limit"}
		isFiltered = isFiltered || !slices.Contains(selectsNothing, f.Name)
	})

	text := "No calls yet. Calls appear here when a guarded agent uses a tool."
	switch {
	case latest.FirstEntry > 0:
		text = fmt.Sprintf("No calls found from entry %d onward. Earlier calls are pruned and were not searched.",
			latest.FirstEntry)
	case isFiltered:
		text = "No calls match."
	}

	// A workstation outranks `bizra dev`, whose calls the user may be looking for.
	if path := target.UnusedDevLogin(cmd); path != "" {
		text += " To see the calls in `bizra dev`, add `--context " + format.Path(path) + "`."
	}

	if rule, _ := cmd.Flags().GetString("rule"); rule != "" && !strings.Contains(rule, "/") {
		text += " Rules outside the constitution are prefixed with their layer, as in region/" +
			format.Escape(rule) + "."
	}
	cli.Note(cmd, "%s", text)
	return nil
}
