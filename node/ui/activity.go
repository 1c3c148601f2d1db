package ui

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// activityPage is the log. If the address names a call, the page shows it beside the log.
type activityPage struct {
	logPage
	Local   bool // the calls are from this machine
	Say     *summary
	Bars    *bars
	Rows    []row
	Entries int64 // of the region's ledger
	Pruned  bool  // the node has deleted the oldest of them
	Command string
	Call    *callDetail

	Unsearched bool // this node lacks the arguments of some calls, so a search may have missed them
}

type row struct {
	*wire.Call
	Time, Link string
	OtherTime  string // see [describe.OtherTime]
	Chosen     bool
	Chips      []chip
}

func (q *request) row(c *wire.Call, f *filter) row {
	return row{
		Call:      c,
		Time:      q.clock(c.At),
		OtherTime: describe.OtherTime(c, q.clock),
		Link:      f.with("/activity/"+c.ID, "", ""),
		Chips:     chipsOf(c),
	}
}

func (r row) AgentName() string { return describe.Agent(r.Call) }

const lineBytesMax = 1000 // of a command in a list

// Line returns the beginning of the command, or of the tool with its arguments.
func (r row) Line() string { return format.Truncate(describe.Command(r.Call), lineBytesMax) }

// Undisclosed reports whether the region has only the tool of a call that a named machine made.
func (r row) Undisclosed() bool { return r.ArgumentsState == wire.ArgumentsPrivate && r.Host != "" }

// Terms returns a further line of the row: the approver, the version of the policy, and the result.
func (r row) Terms() string {
	var terms []string
	if approver := describe.Approver(r.Call); approver != "" {
		terms = append(terms, "decided by "+approver)
	}
	if r.Approver != "" && r.PolicyVersion != 0 {
		terms = append(terms, fmt.Sprint("policy v", r.PolicyVersion))
	}

	// Most calls are allowed and done, and need no second line.
	if result := describe.ResultOf(r.Call); result != "" && (result != wire.ResultDone || len(terms) > 0) {
		terms = append(terms, result)
	}
	return strings.Join(terms, ", ")
}

// ShortFolder returns the last two parts of the folder's path.
func (r row) ShortFolder() string {
	parent, name := path.Split(r.Dir)
	return path.Join(path.Base(parent), name)
}

// Class returns the CSS class for the decision. Ordinary calls have none.
func (r row) Class() string {
	if r.Changed {
		return "stop"
	}
	return decisionClass(r.Decision)
}

// decisionClass returns the CSS class for a call that did not run, and "" for all others.
func decisionClass(decision string) string {
	switch {
	case wire.IsBlocked(decision):
		return "stop"
	case decision == wire.CallPending:
		return "wait"
	}
	return ""
}

// Mark returns the decision by which the row is styled. All stopped calls look the same.
func (r row) Mark() string {
	if wire.IsBlocked(r.Decision) {
		return wire.CallDenied
	}
	return r.Decision
}

const chipsInLog = 2

// unsaid returns the effects that [row.Why] does not name.
func (r row) unsaid() []chip {
	if !r.byRule() {
		return r.Chips
	}
	return slices.DeleteFunc(slices.Clone(r.Chips), func(c chip) bool {
		return c.Text == describe.Effect(*r.Main) || r.Main.Labels.Has(c.Text)
	})
}

// Few returns the most severe effects. The log has no room for the others.
func (r row) Few() []chip { return r.unsaid()[:len(r.unsaid())-r.More()] }

// More returns the number of effects that [row.Few] leaves out.
func (r row) More() int { return max(0, len(r.unsaid())-chipsInLog) }

// Icon returns the name of the decision's icon.
func (r row) Icon() string {
	switch r.Mark() {
	case wire.CallDenied:
		return "denied"
	case wire.CallPending, wire.CallUnused:
		return "clock"
	}
	return "done"
}

func (r row) Verdict() string {
	if r.Changed {
		return "Log changed"
	}
	return format.Capitalize(describe.DecisionOf(r.Call))
}

// byRule reports whether the call was stopped, or waits, because of its main effect.
func (r row) byRule() bool { return r.Main != nil && r.Class() != "" && r.Gate == "" }

// Why returns the second line of a call that was stopped or waits.
func (r row) Why() string {
	switch {
	case r.Gate != "":
		return describe.Reason(r.Gate, r.Message)
	case r.byRule() && r.Rule != "":
		return describe.Would(*r.Main) + " (" + r.Rule + ")"
	case r.byRule():
		return describe.Would(*r.Main)
	case r.Class() != "" && r.Rule != "":
		return "Rule " + r.Rule
	}
	return ""
}

type chip struct{ Text, Class string }

const titleBytesMax = 80 // of a command in the title of a page

// activity shows the calls that match the request's filters, and the details of one if the path names it.
func (h *Handler) activity(req *request) (*content, error) {
	filters, err := newFilter(req.URL.Query(), req.now, filterNames()...)
	if err != nil {
		return nil, err
	}

	page := &activityPage{
		logPage: newLogPage("/activity", filters, "person", "tool", "rule", "session", "by", "until"),
		Local:   h.cfg.Calls != nil,
	}
	if req.state.err == nil {
		page.Entries = req.state.Ledger.Size
		page.Pruned = req.state.Ledger.First > 0
	}

	title := "Activity"
	id := req.PathValue("id")
	if id != "" {
		if page.Call, err = h.call(req, id, filters); err != nil {
			return nil, err
		}
		h.addReceipt(req, page.Call, filters)
		title = page.Call.AgentName() + ": " + format.Truncate(page.Call.Line(), titleBytesMax)
	}

	list, err := req.calls.List(req.Context(), filters.query)
	if err != nil {
		return nil, err
	}

	page.Unsearched = list.Unsearched > 0
	for i := range list.Calls {
		c := &list.Calls[i]
		r := req.row(c, filters)
		r.Chosen = page.Call != nil && c.ID == page.Call.ID
		page.Rows = append(page.Rows, r)
	}

	if list.Next != 0 {
		page.Older = filters.with("/activity", "before", strconv.FormatInt(list.Next, 10))
	}

	h.summarize(req, filters, page)
	page.Command = filters.command(req.logFlags)

	// The calls of this machine do not depend on the node.
	if !page.Local && req.isStale() {
		page.Say = &summary{Lead: "Showing the calls stored on " + req.state.Node + "."}
	}
	return &content{page: "activity", title: title, data: page, isEmpty: !page.Local && len(page.Rows) == 0}, nil
}

// summarize adds the summary, bars and filter menus, which need counts. If they are not available, the page still shows
// the log.
func (h *Handler) summarize(q *request, f *filter, p *activityPage) {
	since, until := f.period(q.now)
	step := stepOf(until.Sub(since))
	counts, err := q.calls.Counts(q.Context(), since, until, step)
	if err != nil {
		h.cfg.Log.Warn("failed to count calls", "error", err)
	}

	s := sumOf(counts)
	period := f.values.Get("since")
	p.Say = s.say(f, periodOf(period))
	if f.selective() {
		if p.Say, err = h.sayWho(q, f); err != nil {
			h.cfg.Log.Warn("failed to count agents", "error", err)
		}
	}

	p.Bars = newBars(counts, since, until, step)
	p.Facets = s.facets(f)
}

func periodOf(since string) string {
	switch {
	case since == "" || since == "today":
		return "today"
	case strings.HasSuffix(since, "d"):
		return "in the past " + strings.TrimSuffix(since, "d") + " days"
	case strings.HasSuffix(since, "h"):
		return "in the past " + strings.TrimSuffix(since, "h") + " hours"
	}
	return "since " + since
}

// chipsOf returns the effects of a call, the most severe first. Only the effect that led to the decision has a color.
func chipsOf(c *wire.Call) []chip {
	class := row{Call: c}.Class()
	// A chip cannot say that an effect is only a guess. The call's page lists those.
	effects := slices.DeleteFunc(slices.Clone(c.Effects), effect.Effect.IsGuess)
	slices.SortStableFunc(effects, effect.BySeverity)
	var chips []chip
	add := func(text, class string) {
		if !slices.ContainsFunc(chips, func(c chip) bool { return c.Text == text }) {
			chips = append(chips, chip{text, class})
		}
	}
	if c.Main != nil {
		add(describe.Effect(*c.Main), class)
	}

	for _, e := range effects {
		for _, label := range e.Labels.Names() {
			add(label, "label")
		}
	}

	for _, e := range effects {
		add(describe.Effect(e), "")
	}
	return chips
}

// sums counts the calls of a period by the values of the filters.
type sums struct {
	all                       int64
	agents, decisions, labels map[string]int64
}

func sumOf(counts []wire.CallCount) *sums {
	s := &sums{agents: map[string]int64{}, decisions: map[string]int64{}, labels: map[string]int64{}}
	for _, c := range counts {
		s.all += c.Calls
		s.agents[c.AgentID] += c.Calls
		s.decisions[c.Decision] += c.Calls
		for _, label := range c.Labels.Without(effect.Guessed).Names() {
			s.labels[label] += c.Calls
		}
	}
	return s
}

// summary is the sentence above the log.
type summary struct {
	Lead  string
	Parts []part
}

// part is a number in a sentence. It links to the calls that it counts.
type part struct{ Text, Class, Link, After string }

// countSenders begins a sentence with a number of agent_ids. Each instance of an agent has its own.
func countSenders(n int) string {
	return format.Number(int64(n)) + plural(n, " agent", " agent instances")
}

func (s *sums) say(f *filter, period string) *summary {
	if s.all == 0 {
		return &summary{Lead: "No agent has made a call " + period + "."}
	}

	say := &summary{
		Lead: countSenders(len(s.agents)) + " made " +
			number(s.all) + plural(int(s.all), " call ", " calls ") + period + ".",
	}
	add := func(n int64, class, one, many, name, value string) {
		if n > 0 {
			only := filter{values: url.Values{"since": {cmp.Or(f.values.Get("since"), "today")}}}
			say.Parts = append(say.Parts, part{
				Text:  number(n) + plural(int(n), one, many),
				Class: class,
				Link:  only.with("/activity", name, value),
			})
		}
	}

	add(s.decisions[wire.CallDenied], "stop", " was denied", " were denied", "decision", wire.CallDenied)
	add(s.decisions[wire.CallPending], "wait", " is pending approval", " are pending approval", "decision",
		wire.CallPending)
	add(s.decisions[wire.CallObserved], "", " would have been denied", " would have been denied", "decision",
		wire.CallObserved)

	// Every call of a model has the label of its tier, which would hide one such as "production".
	labels := slices.DeleteFunc(byCount(s.labels), func(label string) bool {
		return strings.HasPrefix(label, "model-")
	})
	for _, label := range labels[:min(len(labels), 1)] {
		add(s.labels[label], "", " involved "+label, " involved "+label, "effect", label)
	}

	say.join(0)
	return say
}

// join adds the punctuation of a list: "a, b, and c." more is the number of further parts that the sentence leaves out.
func (s *summary) join(more int) {
	n := len(s.Parts)
	for i := range n {
		switch after := &s.Parts[i].After; {
		case i == n-1 && more > 0:
			*after = fmt.Sprintf(", and %d more.", more)
		case i == n-1:
			*after = "."
		case i < n-2 || more > 0:
			*after = ", "
		case n > 2:
			*after = ", and "
		default:
			*after = " and "
		}
	}
}

const namedMax = 3 // agents in a sentence

// sayWho returns a summary that names the agents whose calls the filters select.
func (h *Handler) sayWho(q *request, filters *filter) (*summary, error) {
	period := ""
	if since := filters.values.Get("since"); since != "" {
		period = " " + periodOf(since)
	}
	if filters.values.Has("until") {
		period += " until " + filters.values.Get("until")
	}

	query := filters.query
	query.Before = 0
	query.Limit = 0
	agents, err := q.calls.Agents(q.Context(), query)
	if err != nil {
		return &summary{Lead: "Failed to count the matching calls."}, err
	}
	if len(agents) == 0 {
		return &summary{Lead: "No agent has made a matching call" + period + "."}, nil
	}

	var calls int64
	for _, a := range agents {
		calls += a.Calls
	}

	say := &summary{
		Lead: countSenders(len(agents)) + " made " + number(calls) +
			" matching " + plural(int(calls), "call", "calls") + period + ":",
	}
	for _, a := range agents[:min(len(agents), namedMax)] {
		text := a.AgentID
		if len(agents) > 1 {
			text += " " + number(a.Calls)
		}
		say.Parts = append(say.Parts, part{Text: text, Link: filters.with("/activity", "agent", a.AgentID)})
	}

	say.join(len(agents) - namedMax)
	return say, nil
}

const choicesMax = 12

func (s *sums) facets(chosen *filter) []facet {
	counted := func(all string, counts map[string]int64, text func(string) string) []choice {
		list := []choice{{Text: all}}
		for _, v := range byCount(counts)[:min(len(counts), choicesMax)] {
			list = append(list, choice{Text: text(v), Link: v, Count: counts[v]})
		}
		return list
	}

	same := func(v string) string { return v }
	effects := []choice{
		{Text: "Any effect"},
		{Text: "reads", Link: "read"},
		{Text: "changes", Link: "write"},
		{Text: "runs", Link: "run"},
		{Text: "sends", Link: "send"},
		{Text: "deletes", Link: "delete"},
	}

	return []facet{
		chosen.scope("/activity"),
		chosen.periods("/activity"),
		chosen.facet("/activity", "decision", "Decision", counted("Any decision", s.decisions, func(d string) string {
			return format.Capitalize(describe.Decision(d))
		})...),
		chosen.facet("/activity", "agent", "Agent", counted("Any agent", s.agents, same)...),
		chosen.facet("/activity", "effect", "Effect", append(effects, counted("", s.labels, same)[1:]...)...),
	}
}

func byCount(counts map[string]int64) []string {
	return slices.SortedFunc(maps.Keys(counts), func(a, b string) int {
		return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(a, b))
	})
}

// clock formats a time. It omits the date if it is today.
func (q *request) clock(text string) string {
	at, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return text
	}

	at = at.In(q.now.Location())
	switch days := q.now.Sub(at).Hours() / 24; {
	case at.Format(time.DateOnly) == q.now.Format(time.DateOnly):
		return at.Format(time.TimeOnly)
	case 0 < days && days < 6:
		return at.Format("Mon 15:04")
	case at.Year() == q.now.Year():
		return at.Format("2 Jan 15:04")
	}

	return at.Format(time.DateOnly)
}
