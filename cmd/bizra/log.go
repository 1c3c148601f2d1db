package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

type logOptions struct {
	callFilterOptions

	denied bool
	grep   string
	folder string
	limit  int
	follow bool
}

func newLogCommand() *cobra.Command {
	opts := &logOptions{}
	cmd := group("log", "Show what agents did, and the decisions",
		`log lists the calls of your agents, the newest last. On your machine it shows folders and commands, with
secrets masked. With a login or --node it shows the calls of all agents of a region. The region knows the effects
that an agent claims, and adds those that it finds in any input that it gets.

  allowed     no rule was against it            denied       by the rule, so it did not run
  waiting     for a person: "bizra approve"     approved     by a person
  rejected    by a person                       expired      nobody decided in time
  would deny  in the mode "observe"             unchecked    the agent CLI did not ask
  asked       this attempt only asked for an approval, and another one has the outcome
  not judged  it was allowed, but the guard does not know the tool; or the region only recorded it
  …, failed   it ran, and its tool reported a fault or its output shows a failed check
  …, refused  a person refused it in the agent CLI
  …, not run  the agent CLI did not run it

RULE begins with its layer, as in "region/refunds", unless it is the federation's. A rule with "(trial)" would have
denied the call or asked, but is only recorded.

A request to a model shows its tier, its tokens and its cost. "--tool model" selects these calls.

TIME is when a call ran, as its machine says. If the region recorded it more than a minute later, that time stands
beside it.

Give the ID to "bizra log show" to see details, or to "bizra approve" if the call waits.`,
		`  bizra log --since 2h --denied
  bizra log --effect production --since 7d --node http://10.0.0.7:8420 --token "$TOKEN"
  bizra log --rule region/refunds --since 7d
  bizra log -f --folder ~/shop
  bizra log show 1      # the newest`,
		newLogShowCommand())
	cmd.RunE = opts.withCalls(opts.run)
	opts.addNodeFlag(cmd)
	opts.addCallFilters(cmd)
	f := cmd.Flags()
	f.BoolVar(&opts.denied, "denied", false, "only calls that were denied, rejected or expired, or wait for a person")
	f.StringVar(&opts.grep, "grep", "", "only calls that match this regular expression in command, rule or message")
	f.StringVar(&opts.folder, "folder", "", "only calls in this folder or below it")
	f.IntVarP(&opts.limit, "limit", "n", 20, "maximum number of calls; 0: all")
	f.BoolVarP(&opts.follow, "follow", "f", false, "keep running, and print new calls")
	return cmd
}

// callFilterOptions select calls.
type callFilterOptions struct {
	clientOptions

	since         string
	until         string
	recordedSince string
	agent         string
	person        string
	effect        string
	decision      string
	by            string
	tool          string
	rule          string
	session       string
	text          string
}

// addCallFilters adds the filters that the index supports. They are the same as on the page.
func (opts *callFilterOptions) addCallFilters(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&opts.since, "since", "",
		"only calls that ran since this time: today, 2h, 3d, 2026-12-01 or 2026-12-01T14:00")
	f.StringVar(&opts.until, "until", "", "only calls that ran before this time")
	f.StringVar(&opts.recordedSince, "recorded-since", "",
		"only calls that the region recorded since this time, whenever they ran")
	f.StringVar(&opts.agent, "agent", "", "only calls of this agent CLI, such as claude, invitation or agent_id")
	f.StringVar(&opts.person, "person", "", "only calls of agents for which this person is responsible")
	f.StringVar(&opts.effect, "effect", "",
		"only calls whose effects have these words, such as delete, secret or production")
	decisions := strings.Join(wire.CallDecisions(), ", ")
	f.StringVar(&opts.decision, "decision", "", "only calls with this decision: "+decisions)
	restrict(cmd, "decision", &opts.decision, "it must be one of "+decisions,
		oneOf(append(wire.CallDecisions(), "")...))
	f.StringVar(&opts.by, "by", "", "only calls that this person decided; \"click\" means in the agent CLI")
	f.StringVar(&opts.tool, "tool", "", "only calls of this tool, such as Bash")
	f.StringVar(&opts.rule, "rule", "", "only calls that this rule decided, or would have decided on trial")
	f.StringVar(&opts.session, "session", "", "only calls in this session of the ledger")
	f.StringVar(&opts.text, "text", "", "only calls with these words; ord* finds all words that begin with ord")
}

// filters reports whether any filter is set.
func (opts *callFilterOptions) filters() bool {
	return cmp.Or(opts.since, opts.until, opts.recordedSince, opts.agent, opts.person, opts.effect, opts.decision,
		opts.by, opts.tool, opts.rule, opts.session, opts.text) != ""
}

// callQuery returns the query from the filters on the command line.
func (opts *callFilterOptions) callQuery(cmd *cobra.Command, from calls) (query wire.ActivityQuery, err error) {
	query = wire.ActivityQuery{
		Agent:    opts.agent,
		Person:   opts.person,
		Effect:   opts.effect,
		Decision: opts.decision,
		By:       opts.by,
		Tool:     opts.tool,
		Rule:     opts.rule,
		Session:  opts.session,
		Text:     opts.text,
	}

	if query.Since, err = parseTimeFlag("since", opts.since); err != nil {
		return query, err
	}
	if query.Until, err = parseTimeFlag("until", opts.until); err != nil {
		return query, err
	}
	if query.RecordedSince, err = parseTimeFlag("recorded-since", opts.recordedSince); err != nil {
		return query, err
	}

	if c := agentcli.Lookup(query.Agent); c != nil {
		query.Agent = c.Agent
		return query, nil
	}

	// An agent without any call on this machine may be a misspelled name.
	if _, local := from.(*calllog.Log); local && query.Agent != "" {
		known, err := from.List(cmd.Context(), wire.ActivityQuery{Agent: query.Agent, Limit: 1})
		if err == nil && len(known.Calls) == 0 {
			err = usagef("--agent %q has made no calls here: it must be %s, or an agent_id from `bizra agent list`",
				query.Agent, agentcli.Names())
		}
		return query, err
	}

	return query, nil
}

// parseTimeFlag parses the value of a flag. An empty value is not an error.
func parseTimeFlag(name, text string) (time.Time, error) {
	at, err := format.ParseTime(text, time.Now())
	if err != nil && text != "" {
		return at, usagef("--%s: %w", name, err)
	}
	return at, nil
}

// localTime parses the time of a call. If it is not valid, the result is the zero time.
func localTime(text string) time.Time {
	at, _ := time.Parse(time.RFC3339, text)
	return at.Local()
}

func (opts *logOptions) newLogFilter() (f calllog.Filter, err error) {
	f.Denied = opts.denied
	if f.Grep, err = regexp.Compile(opts.grep); err != nil {
		return f, usagef("--grep: %v", err)
	}
	if opts.folder != "" {
		if opts.wantsRegion() {
			return f, usagef("--folder: a region does not know folders: leave out --node, and unset BIZRA_NODE; " +
				"after a login, add --context none")
		}
		f.Folder, err = filepath.Abs(opts.folder)
	}

	return f, err
}

func noteNoCalls(cmd *cobra.Command) {
	text := "There are no calls yet. They appear here when a guarded agent uses a tool."
	cmd.Flags().Visit(func(f *pflag.Flag) {
		isFilter := !slices.Contains([]string{nodeFlag, tokenFlag, contextFlag, "limit", "calls"}, f.Name)
		if isFilter {
			text = "No calls match."
		}
	})

	if rule, _ := cmd.Flags().GetString("rule"); rule != "" && !strings.Contains(rule, "/") {
		text += " Outside the constitution, a rule's name begins with its layer, as in region/" + visible(rule) + "."
	}
	note(cmd, "%s", text)
}

// noteSource says that the answer comes from a login or $BIZRA_NODE, if this machine also has a record of its own.
func (opts *clientOptions) noteSource(cmd *cobra.Command) {
	if !opts.wantsRegion() || opts.nodeOption() != "" || asJSON(cmd) || !isTerminal(cmd.InOrStdin()) {
		return
	}
	if _, err := govern.OpenDefault(); err != nil {
		return
	}

	if nodes := opts.namedNodes(); len(nodes) > 0 {
		note(cmd, "This is the region at %s, from $BIZRA_NODE. For this machine's agents, run `unset BIZRA_NODE`.",
			nodes[0])
	} else {
		note(cmd, "This is the region of your login %s. For this machine's agents, add `--context none`.",
			opts.contextName())
	}
}

func (opts *logOptions) run(cmd *cobra.Command, from calls, _ []string) error {
	query, err := opts.callQuery(cmd, from)
	if err != nil {
		return err
	}

	filter, err := opts.newLogFilter()
	if err != nil {
		return err
	}

	if opts.limit < 0 {
		return usagef("-n %d: it must be 0 or more", opts.limit)
	}

	opts.noteSource(cmd)
	chosen, more, firstEntry, err := calllog.Newest(cmd.Context(), from, query, &filter, opts.limit)
	if err != nil {
		return err
	}
	if firstEntry > 0 && !more {
		note(cmd, "The calls before entry %d are pruned, and were not searched.", firstEntry)
	}

	if len(chosen) == 0 && !asJSON(cmd) {
		noteNoCalls(cmd)
		if !opts.follow {
			return nil
		}
	}

	opts.addCommands(cmd, from, chosen)
	if l, ok := from.(*calllog.Log); ok {
		l.MarkChanged(cmd.Context(), chosen)
	}

	printer := newLogPrinter(cmd)
	printer.table.grows = opts.follow
	if err := printer.list(chosen...); err != nil {
		return err
	}

	printer.noteMissing(cmd, chosen, opts.nodeOption())
	opts.noteWasted(cmd, from, query.Session)
	if more && !asJSON(cmd) {
		note(cmd, "These are the newest %d; `-n 0` shows all.", opts.limit)
	}
	if !opts.follow {
		return nil
	}

	// Continue after the highest number. The call that ran last need not be the one that arrived last.
	query.After = 1
	for i := range chosen {
		query.After = max(query.After, chosen[i].Number)
	}
	return printer.follow(cmd, from, query, &filter)
}

// addCommands adds the commands that the region has as texts. It ignores a region that does not answer or does not show
// them.
func (opts *clientOptions) addCommands(cmd *cobra.Command, from calls, list []wire.Call) {
	if c, err := opts.regionOf(cmd, from); err == nil {
		c.AddCommands(cmd.Context(), list, opts.token)
		c.Close()
	}
}

func (opts *logOptions) noteWasted(cmd *cobra.Command, from calls, session string) {
	if session == "" || asJSON(cmd) {
		return
	}
	if c, err := opts.regionOf(cmd, from); err == nil {
		defer c.Close()
		if wasted := describe.Wasted(traceOf(cmd, c, session)); wasted != "" {
			note(cmd, "%s", wasted)
		}
	}
}

// noteMissing says what the table does not show. node is the option --node for suggested commands, or "".
func (p *logPrinter) noteMissing(cmd *cobra.Command, calls []wire.Call, node string) {
	if p.json != nil {
		return
	}

	details := func(c *wire.Call) string {
		return "`bizra log show " + format.Shell(visible(c.ID)) + node + "`"
	}
	if len(p.table.same) > 0 {
		note(cmd, "In all rows: %s.", strings.Join(p.table.same, ", "))
	}
	if len(p.table.omitted) > 0 {
		note(cmd, "No room for %s: %s shows everything about a call.",
			strings.Join(p.table.omitted, ", "), details(&calls[len(calls)-1]))
	}
	if i := slices.IndexFunc(calls, func(c wire.Call) bool { return c.Changed }); i >= 0 {
		note(cmd,
			"The log of this machine was CHANGED: %s compares a call with its signed proof, "+
				"and `bizra doctor` all of them.",
			details(&calls[i]))
	}
}

// follow prints new calls until the user presses Ctrl-C.
func (p *logPrinter) follow(cmd *cobra.Command, from calls, q wire.ActivityQuery, filter *calllog.Filter) error {
	onCall := func(c wire.Call) error { return p.list(c) }
	onRestore := func(r *wire.Restored) {
		note(cmd, "RESTORED: %v", r)
	}
	return calllog.Follow(cmd.Context(), from, q, filter, onCall, onRestore)
}

// logPrinter prints calls as a table, or as one JSON object a line.
type logPrinter struct {
	out   io.Writer
	json  *json.Encoder // nil for a table
	table table
	width int
}

func newLogPrinter(cmd *cobra.Command) *logPrinter {
	p := &logPrinter{out: cmd.OutOrStdout()}
	if asJSON(cmd) {
		p.json = newJSONEncoder(p.out)
	}
	p.width = terminalWidth(p.out)
	return p
}

func (p *logPrinter) list(calls ...wire.Call) error {
	if p.json != nil {
		for i := range calls {
			if err := p.json.Encode(&calls[i]); err != nil {
				return err
			}
		}
		return nil
	}

	// The first calls decide the names and widths of the columns.
	if len(calls) == 0 {
		return nil
	}

	first := p.table.widths == nil
	if first {
		p.addHeader(calls)
	}

	for i := range calls {
		c := &calls[i]
		p.table.add(c.ID, callTime(c), cmp.Or(shortFolder(c.Dir), describe.Machine(c)), cmp.Or(c.Agent, c.AgentID),
			describe.Command(c), mainEffect(c), callOutcome(c), describe.RulesOf(c))
	}

	if first {
		p.table.fit(p.width)
	}

	_, err := io.WriteString(p.out, p.table.text())
	return err
}

// addHeader chooses the columns that suit the first calls.
func (p *logPrinter) addHeader(calls []wire.Call) {
	folder := "FOLDER"
	p.table.main = 4
	p.table.optional = []string{"RULE", "FOLDER", "EFFECT", "AGENT"}

	// Calls without folders come from a region, which does not know most commands either. So the effect matters most.
	hasFolders := slices.ContainsFunc(calls, func(c wire.Call) bool { return c.Dir != "" })
	if !hasFolders {
		folder = "MACHINE"
		p.table.optional = []string{"EFFECT", "MACHINE", "AGENT", "RULE"}
	}

	p.table.shared = []string{folder, "AGENT"}
	p.table.add("ID", "TIME", folder, "AGENT", "COMMAND", "EFFECT", "DECISION", "RULE")
}

// callTime returns when a call ran, and its other time if that differs.
func callTime(c *wire.Call) string {
	if other := describe.OtherTime(c, shortTime); other != "" {
		return shortTime(c.At) + " (" + other + ")"
	}
	return shortTime(c.At)
}

// shortTime omits the date if it is today, and the year if it is this one.
func shortTime(text string) string {
	at := localTime(text)
	if at.Format(time.DateOnly) == time.Now().Format(time.DateOnly) {
		return at.Format(time.TimeOnly)
	}
	if at.Year() != time.Now().Year() {
		return at.Format("2006-01-02 15:04")
	}
	return at.Format("Jan _2 15:04")
}

const folderShownMax = 20

func shortFolder(path string) string { return cutFront(format.Tilde(path), folderShownMax) }

func mainEffect(c *wire.Call) string {
	if c.Inference != nil && c.Response != nil && c.Rule == "" {
		return c.Inference.Tier + ": " + describe.Usage(c.Response)
	}
	if c.Main == nil {
		return "none"
	}
	return describe.Does(*c.Main)
}

// callOutcome returns the decision about a call, and what else stopped it.
func callOutcome(c *wire.Call) string {
	text := describe.DecisionOf(c)
	switch c.Result {
	case store.ResultFailed, store.ResultRefused:
		text += ", " + c.Result
	case store.ResultBlocked:
		text += ", not run"
	}

	if c.Changed {
		text += ", CHANGED"
	}
	return text
}

// countCalls lists the agents whose calls the filters select, those with most calls first.
func (opts *agentListOptions) countCalls(cmd *cobra.Command, from calls, _ []string) error {
	q, err := opts.callQuery(cmd, from)
	if err != nil {
		return err
	}

	agents, err := from.Agents(cmd.Context(), q)
	if err != nil {
		return err
	}
	if len(agents) == 0 && !asJSON(cmd) {
		noteNoCalls(cmd)
		return nil
	}

	if opts.limit > 0 {
		agents = agents[:min(len(agents), opts.limit)]
	}

	return show(cmd, append([]wire.AgentCalls{}, agents...), func(w io.Writer) {
		t := table{main: 1}
		t.add("AGENT", "PERSON", "CALLS", "DENIED", "WAITING", "LAST")
		for _, a := range agents {
			t.add(a.AgentID, a.Person, strconv.FormatInt(a.Calls, 10), strconv.FormatInt(a.Denied, 10),
				strconv.FormatInt(a.Pending, 10),
				shortTime(a.Last))
		}
		t.fit(terminalWidth(cmd.OutOrStdout()))
		fmt.Fprint(w, t.text())
	})
}
