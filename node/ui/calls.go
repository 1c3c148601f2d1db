package ui

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// callsPage is the log. It lists calls, or with a filter all entries. If the address names a row, the page shows its
// panel beside the log.
type callsPage struct {
	logPage
	Local   bool // the rows are from this machine
	Say     *summary
	Rows    []row
	Entries int64 // of the region's ledger
	Pruned  bool  // the node has deleted the oldest of them
	Command string
	Panel   *panel

	// Only for calls.
	Bars       *bars
	Unsearched bool    // this node lacks the arguments of some calls, so a search may have missed them
	Partial    *choice // the partial matches that the list leaves out, or nil

	// Only for all entries.
	Gates      []gateCount
	MissedTips int64 // steps that built on an old head; they make no entry
	Closed     bool  // the user may not read what agents sent
}

// add adds a row.
func (p *callsPage) add(next row) {
	next.Chosen = p.Panel != nil && p.Panel.ID == next.ID
	p.Rows = append(p.Rows, next)
}

// showHome shows the calls. A user who may not list them gets the entries, without what their agents sent.
func (h *Handler) showHome(req *request) (*content, error) {
	shown, err := h.showCalls(req)
	if isAccessDenied(err) {
		return h.showLedger(req)
	}
	return shown, err
}

const titleBytesMax = 80 // of a call in the title of a page or a card

// showCalls shows the calls that match the request's filters, and the details of one if the path names it.
func (h *Handler) showCalls(req *request) (*content, error) {
	filters, err := newFilter(req.URL.Query(), req.now, filterNames()...)
	if err != nil {
		return nil, err
	}

	page := &callsPage{
		logPage: newLogPage("/calls", filters, "person", "tool", "session", "by", "until", "partial"),
		Local:   h.cfg.Calls != nil,
	}
	if req.state.err == nil {
		page.Entries = req.state.Ledger.Size
		page.Pruned = req.state.Ledger.First > 0
	}

	title := "Calls"
	id := req.PathValue("id")
	if id != "" {
		if page.Panel, err = h.callPanel(req, id, filters); err != nil {
			return nil, err
		}
		title = page.Panel.Agent + ": " + format.Truncate(page.Panel.Line, titleBytesMax)
	}

	list, err := req.calls.List(req.Context(), filters.query)
	if err != nil {
		return nil, err
	}

	page.Unsearched = list.Unsearched > 0
	if list.Partial > 0 {
		link := filters.urlWith("/calls", "partial", "true")
		page.Partial = &choice{Text: list.PartialCalls[0].PartialMatch, Link: link}
	}
	for i := range list.Calls {
		page.add(req.callRow(&list.Calls[i], filters))
	}

	if list.Next != 0 {
		page.Older = filters.urlWith("/calls", "before", strconv.FormatInt(list.Next, 10))
	}

	h.summarize(req, filters, page, list.Calls)
	page.Command = filters.cliCommand(req.logFlags)

	// The calls of this machine do not depend on the node.
	if !page.Local && req.isStale() {
		page.Say = &summary{Lead: "Showing the calls stored on " + req.state.Node + "."}
	}
	return &content{page: "calls", title: title, data: page, isEmpty: !page.Local && len(page.Rows) == 0}, nil
}

// summarize adds the summary, bars and filter menus, which need counts. If they are not available, the page still shows
// the log.
func (h *Handler) summarize(q *request, filters *filter, page *callsPage, listed []wire.Call) {
	since, until := filters.period(q.now)
	step := stepOf(until.Sub(since))

	// Counts by both time and agent would be too many.
	byTime, barsErr := q.calls.VerdictCounts(q.Context(), since, until, step)
	counts, err := q.calls.Counts(q.Context(), since, until, step*(barsMax+2))
	if err := cmp.Or(err, barsErr); err != nil {
		h.logFailure(q.Request, "failed to count calls", err)
	}

	s := sumCalls(counts)
	period := filters.values.Get("since")
	page.Say = s.summarize(filters, periodOf(period))
	if err != nil {
		page.Say = &summary{Lead: "Failed to count the calls."}
	}
	if !filters.isCountedBySlots() {
		if page.Say, err = h.summarizeAgents(q, filters); err != nil {
			h.logFailure(q.Request, "failed to count agents", err)
		}
	}

	page.Bars = newBars(byTime, since, until, step)

	// The list may have other calls than the counted period.
	for i := range listed {
		s.agents[listed[i].AgentID]++
		s.rules[listed[i].Rule]++
	}
	page.Facets = s.facets(filters)
}

func periodOf(since string) string {
	switch {
	case since == "" || since == "today":
		return "today"
	case since == "1d":
		return "in the past day"
	case since == "1h":
		return "in the past hour"
	case strings.ContainsAny(since, "-:"): // a date
	case strings.HasSuffix(since, "m"):
		return "in the past " + strings.TrimSuffix(since, "m") + " min"
	case strings.HasSuffix(since, "d"):
		return "in the past " + strings.TrimSuffix(since, "d") + " days"
	case strings.HasSuffix(since, "h"):
		return "in the past " + strings.TrimSuffix(since, "h") + " hours"
	}
	return "since " + since
}

// callTotals counts the calls of a period by the values of the filters.
type callTotals struct {
	all                             int64
	agents, verdicts, labels, rules map[string]int64
}

func sumCalls(counts []wire.CallCount) *callTotals {
	s := &callTotals{
		agents: map[string]int64{}, verdicts: map[string]int64{}, labels: map[string]int64{}, rules: map[string]int64{},
	}
	for _, c := range counts {
		s.all += c.Calls
		s.agents[c.AgentID] += c.Calls
		s.verdicts[string(c.Verdict)] += c.Calls
		s.rules[c.Rule] += c.Calls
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

// formatSenderCount begins a sentence with a number of agent_ids. Each instance of an agent has its own.
func formatSenderCount(n int) string {
	return format.Number(int64(n)) + plural(n, " agent", " agent instances")
}

func (s *callTotals) summarize(f *filter, period string) *summary {
	if s.all == 0 {
		return &summary{Lead: "No agent has made a call " + period + "."}
	}

	say := &summary{
		Lead: formatSenderCount(len(s.agents)) + " made " + formatCount(s.all, "call", "calls") + " " + period + ".",
	}
	add := func(n int64, class, one, many, name, value string) {
		if n > 0 {
			only := filter{values: url.Values{"since": {cmp.Or(f.values.Get("since"), "today")}}}
			say.Parts = append(say.Parts, part{
				Text:  formatCount(n, one, many),
				Class: class,
				Link:  only.urlWith("/calls", name, value),
			})
		}
	}

	for _, verdict := range []outcome.Verdict{outcome.Denied, outcome.Held, outcome.Recorded} {
		word := string(verdict)
		add(s.verdicts[word], verdictClass(verdict), "was "+word, "were "+word, "verdict", word)
	}

	// Every call of a model has the label of its tier, which would hide one such as "production". Likewise for tools
	// without a declaration.
	labels := slices.DeleteFunc(sortByCount(s.labels), func(label string) bool {
		return strings.HasPrefix(label, "model-") || label == "undeclared"
	})
	for _, label := range labels[:min(len(labels), 1)] {
		add(s.labels[label], "", "involved "+label, "involved "+label, "effect", label)
	}

	say.punctuate(0)
	return say
}

// punctuate adds the punctuation of a list: "a, b, and c." more is the number of further parts that the sentence leaves
// out.
func (s *summary) punctuate(more int) {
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

// summarizeAgents returns a summary that names the agents whose calls the filters select.
func (h *Handler) summarizeAgents(q *request, filters *filter) (*summary, error) {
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
	counted, err := q.calls.Agents(q.Context(), query)
	switch {
	case err != nil:
		return &summary{Lead: "Failed to count the matching calls."}, err
	case len(counted.Agents) == 0 && !counted.Complete:
		return &summary{Lead: "None of the calls that were searched matches, but the search is incomplete."}, nil
	case len(counted.Agents) == 0:
		return &summary{Lead: "No agent has made a matching call" + period + "."}, nil
	}

	agents := counted.Agents
	var calls int64
	for _, a := range agents {
		calls += a.Calls
	}

	made := formatCount(calls, "matching call", "matching calls") + period
	if !counted.Complete {
		return &summary{Lead: "Agents made at least " + made + "."}, nil
	}

	say := &summary{Lead: formatSenderCount(len(agents)) + " made " + made + ":"}
	for _, a := range agents[:min(len(agents), namedMax)] {
		text := a.AgentID
		if len(agents) > 1 {
			text += " " + formatNumber(a.Calls)
		}
		say.Parts = append(say.Parts, part{Text: text, Link: filters.urlWith("/calls", "agent", a.AgentID)})
	}

	say.punctuate(len(agents) - namedMax)
	return say, nil
}

const choicesMax = 12

// facets returns the menus. They have no numbers, because the counts know nothing of the other filters.
func (s *callTotals) facets(chosen *filter) []facet {
	choices := func(all string, values []string, text func(string) string) []choice {
		list := []choice{{Text: all}}
		for _, v := range values[:min(len(values), choicesMax)] {
			list = append(list, choice{Text: text(v), Link: v})
		}
		return list
	}

	delete(s.rules, "")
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
		chosen.scopeFacet("/calls"),
		chosen.periodFacet("/calls"),
		chosen.facet("/calls", "verdict", "Verdict", choices("Any verdict", outcome.Verdicts(), format.Capitalize)...),
		chosen.facet("/calls", "result", "Result", choices("Any result", wire.Results(), format.Capitalize)...),
		chosen.facet("/calls", "agent", "Agent", choices("Any agent", sortByCount(s.agents), same)...),
		chosen.facet("/calls", "rule", "Rule", choices("Any rule", sortByCount(s.rules), same)...),
		chosen.facet("/calls", "effect", "Effect", append(effects, choices("", sortByCount(s.labels), same)[1:]...)...),
	}
}

func sortByCount(counts map[string]int64) []string {
	return slices.SortedFunc(maps.Keys(counts), func(a, b string) int {
		return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(a, b))
	})
}

// formatTime formats a time. It omits the date if it is today.
func (q *request) formatTime(text string) string {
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
