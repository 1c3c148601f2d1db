package ui

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/ui/theme"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

const (
	daysOfWeek = 7
	oneDay     = 24 * time.Hour
)

type governancePage struct {
	Thresholds *constitution.Thresholds // nil if the region does not respond
	Layers     []*layerView
	All        *tally
	Agents     []*tally
	Checks     []*tally // other reasons for which calls were stopped
	MoreAgents int
	Scores     []score
	Closed     bool // the user may not read the calls
}

// series counts calls on each day of two weeks. The last day is today.
type series [2 * daysOfWeek]int64

// Week and Before return the sums of the past seven days, and of the seven days before them.
func (s series) Week() int64   { return sum(s[daysOfWeek:]) }
func (s series) Before() int64 { return sum(s[:daysOfWeek]) }

func sum(days []int64) (n int64) {
	for _, calls := range days {
		n += calls
	}
	return n
}

// Trend returns the chart of all days.
func (s series) Trend() theme.Chart {
	c := theme.Chart{Label: fmt.Sprintf("%d in the past seven days, %d in the previous week", s.Week(), s.Before())}
	for day, calls := range s {
		c.Points = append(c.Points, theme.Point{X: float64(day), Y: float64(calls)})
	}
	return c
}

// tally counts the calls of an agent, of a rule, or of all.
type tally struct {
	Name                            string
	Rule                            *effect.Rule // nil for an agent, or for a check that is not an active rule
	Allowed, Held, Denied, Recorded series       // by verdict
	Approved                        series       // the part of Allowed that a rule asked about
	Flagged                         series       // all that a rule or a gate has decided, or that were not evaluated
	Tried                           series       // calls that the rule would have decided while it was in audit mode

	Listed     int64  // the calls of the week that a rule has matched, also if another has decided them
	IsComplete bool   // otherwise, Listed is only a lower bound
	Link       string // to the calls of the week
}

// Decided returns the calls that a rule has decided, or would have in audit mode.
func (t *tally) Decided() (all series) {
	for day := range all {
		all[day] = t.Flagged[day] + t.Tried[day]
	}
	return all
}

func (t *tally) add(c *wire.CallCount, day int) {
	var into []*series
	switch {
	case c.Verdict == outcome.Allowed && c.Rule == "":
		into = []*series{&t.Allowed}
	case c.Verdict == outcome.Allowed:
		into = []*series{&t.Flagged, &t.Allowed, &t.Approved}
	case c.Verdict == outcome.Held:
		into = []*series{&t.Flagged, &t.Held}
	case c.Verdict == outcome.Denied:
		into = []*series{&t.Flagged, &t.Denied}
	default:
		into = []*series{&t.Flagged, &t.Recorded}
	}

	for _, s := range into {
		s[day] += c.Calls
	}
}

// Meaning explains a reason that does not name an active rule.
func (t *tally) Meaning() string {
	if meaning := describe.BuiltInRule(t.Name); meaning != "" {
		return meaning
	}

	switch t.Name {
	case "fate-below-min":
		return "The declared effects contradicted the input, required input was withheld, or an unattended " +
			"agent claimed a prompt approval."
	case "ihsan-below-min":
		return "The claimed Ihsan score was below the threshold."
	case "snr-below-min":
		return "The claimed SNR was below the threshold."
	case "budget-exceeded":
		return "The session reached the call limit for its tier."
	case "unlicensed":
		return "The owner had no license for a resource that the step requires."
	case "self-registered":
		return "The step requires a license, which a self-registered agent cannot hold."
	}
	return "A removed rule or another check. Open a call to see why it was denied."
}

type tallies map[string]*tally

func (m tallies) getOrCreate(name string) *tally {
	if m[name] == nil {
		m[name] = &tally{Name: name}
	}
	return m[name]
}

// addToRules counts calls for the rule that decided them and for those in audit mode.
func (m tallies) addToRules(c *wire.CallCount, day int) {
	for name := range strings.FieldsSeq(c.AuditRules) {
		m.getOrCreate(name).Tried[day] += c.Calls
	}
	if c.Rule != "" {
		m.getOrCreate(c.Rule).add(c, day)
	}
}

func (m tallies) sorted() []*tally {
	return slices.SortedFunc(maps.Values(m), func(a, b *tally) int {
		return cmp.Or(cmp.Compare(b.Listed, a.Listed), cmp.Compare(b.Decided().Week(), a.Decided().Week()),
			cmp.Compare(b.Decided().Before(), a.Decided().Before()), cmp.Compare(a.Name, b.Name))
	})
}

func (h *Handler) showGovernance(q *request) (*content, error) {
	page := &governancePage{All: &tally{}}
	activeRules, err := page.readRules(q, h.cfg.Region)
	if err != nil {
		h.cfg.Log.Debug("failed to load rules", "error", err)
	}
	if h.cfg.OwnRules != nil {
		activeRules = append(activeRules, h.cfg.OwnRules()...)
	}

	rules := tallies{}
	for i := range activeRules {
		rules.getOrCreate(activeRules[i].Name).Rule = &activeRules[i]
	}

	agents := tallies{}
	err = page.countCalls(q, rules, agents)
	page.Closed = isAccessDenied(err)
	if err != nil && !page.Closed {
		return nil, err
	}

	page.Layers, page.Checks = layersOf(rules.sorted())
	page.Agents = agents.sorted()[:min(len(agents), rowsMax)]
	page.MoreAgents = max(0, len(agents)-rowsMax)
	isEmpty := h.cfg.Calls == nil && !page.Closed && len(page.Agents) == 0
	return &content{page: "governance", title: "Rules", data: page, isEmpty: isEmpty}, nil
}

// readRules sets the thresholds, and returns the rules of the federation and of the region.
func (p *governancePage) readRules(q *request, region *client.Client) ([]effect.Rule, error) {
	policy, err := region.Policy(q.Context())
	if err != nil {
		return nil, err
	}
	shared, own, err := operate.ParseLayers(policy)
	if err != nil {
		return nil, err
	}

	p.Thresholds = &shared.Thresholds
	return slices.Concat(shared.Rules, own.Rules), nil
}

// countCalls reads the calls of two weeks and the scores of one.
func (p *governancePage) countCalls(req *request, rules, agents tallies) error {
	today, err := format.ParseTime("today", req.now)
	if err != nil {
		return err
	}

	first := today.Add(-(2*daysOfWeek - 1) * oneDay)
	counts, err := req.calls.Counts(req.Context(), first, today.Add(oneDay-1), oneDay)
	if err != nil { // with thousands of agents, one response cannot hold the counts of all days
		for from := first; !from.After(today); from = from.Add(oneDay) {
			part, err := req.calls.Counts(req.Context(), from, from.Add(oneDay-1), oneDay)
			if err != nil {
				return err
			}
			counts = append(counts, part...)
		}
	}

	for _, c := range counts {
		at, _ := time.Parse(time.RFC3339, c.At) // the index has formatted it
		day := min(max(0, int(at.Sub(first)/oneDay)), len(series{})-1)
		rules.addToRules(&c, day)
		agents.getOrCreate(c.AgentID).add(&c, day)
		p.All.add(&c, day)
	}

	since := first.Add(daysOfWeek * oneDay)
	inWeek := filter{values: url.Values{"since": {since.Format(time.RFC3339)}}}
	p.All.Link = inWeek.urlWith("/calls", "", "")
	for name, agent := range agents {
		agent.Link = inWeek.urlWith("/calls", "agent", name)
	}
	for name, rule := range rules {
		rule.Link, rule.Listed = inWeek.urlWith("/calls", "rule", name), rule.Decided().Week()
	}
	if err := countMatches(req, rules.sorted(), since); err != nil {
		return err
	}

	// Each score is measured in other calls, so the week's averages do not follow from those of its hours.
	week, err1 := req.calls.Scores(req.Context(), since, req.now, (daysOfWeek+1)*oneDay)
	hours, err2 := req.calls.Scores(req.Context(), since, req.now, time.Hour)
	if len(week) > 0 {
		p.Scores = scoresOf(&week[0], hours)
	}
	return cmp.Or(err1, err2)
}

// countMatches counts the calls that the link of each rule lists. The counts by day have a call only under the rule
// that has decided it. An agent can make up any number of names, so only the active rules have no limit.
func countMatches(req *request, rules []*tally, since time.Time) error {
	for i, rule := range rules {
		if rule.Rule == nil && i >= rowsMax {
			continue
		}
		found, err := req.calls.Agents(req.Context(), wire.CallQuery{Rule: rule.Name, Since: since})
		if err != nil {
			return err
		}

		var calls int64
		for _, agent := range found.Agents {
			calls += agent.Calls
		}
		if rule.IsComplete = found.Complete; found.Complete || calls > rule.Listed {
			rule.Listed = calls
		}
	}
	return nil
}

// score is an average over the calls of a week in which it was measured.
type score struct {
	Name, Detail string
	Value        string // "" if it was never measured
	Trend        theme.Chart
}

func scoresOf(week *wire.AverageScores, hours []wire.AverageScores) []score {
	scores := []score{
		{Name: "FATE", Detail: "the product, if the region measured ethics"},
		{Name: "Fidelity", Detail: "the declaration does not contradict the call"},
		{Name: "Accountability", Detail: "the breaker is closed, and no approval is falsely claimed"},
		{Name: "Transparency", Detail: "required input was received"},
		{Name: "Ethics", Detail: "the rule decision and the SNR"},
		{Name: "Reputation", Detail: "an agent without violations has 0.83"},
	}
	values := func(s *wire.AverageScores) []*float64 {
		return []*float64{s.Composite, s.Fidelity, s.Accountability, s.Transparency, s.Ethics, s.Reputation}
	}

	for i, value := range values(week) {
		scores[i].Trend = theme.Chart{Label: scores[i].Name + " by hour, from 0 to 1", Max: 1}
		if value != nil {
			scores[i].Value = fmt.Sprintf("%.2f", *value)
		}
	}

	for _, hour := range hours {
		at, _ := time.Parse(time.RFC3339, hour.At) // the index has formatted it
		for i, value := range values(&hour) {
			if value != nil {
				scores[i].Trend.Points = append(scores[i].Trend.Points, theme.Point{X: float64(at.Unix()), Y: *value})
			}
		}
	}
	return scores
}
