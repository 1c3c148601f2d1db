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

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

const rowsMax = 100

// filter is the part of an address that selects calls or entries. The parameters for calls have the names of the
// options of `bizra log`.
type filter struct {
	values url.Values
	query  wire.CallQuery
	given  url.Values // before the filters in the search text were moved
	zone   *time.Location
}

func filterNames() []string {
	return []string{
		"since", "until", "agent", "person", "verdict", "result", "effect", "by", "tool", "rule", "session", "text",
		"partial",
	}
}

type filterError struct{ error }

// newFilter reads the named filters and the cursor "before" from a query. An invalid value gives a filterError.
func newFilter(values url.Values, now time.Time, names ...string) (*filter, error) {
	filters := &filter{values: url.Values{}, zone: now.Location()}
	for _, name := range names {
		if v := strings.TrimSpace(values.Get(name)); v != "" {
			filters.values.Set(name, v)
		}
	}

	filters.given = maps.Clone(filters.values)
	filters.expandShorthand(names)

	get := filters.values.Get
	filters.query = wire.CallQuery{
		Agent:   get("agent"),
		Person:  get("person"),
		Verdict: get("verdict"),
		Result:  get("result"),
		Effect:  get("effect"),
		By:      get("by"),
		Tool:    get("tool"),
		Rule:    get("rule"),
		Session: get("session"),
		Text:    get("text"),
		Partial: get("partial") != "",
		Limit:   rowsMax,
	}

	if err := filters.query.CheckOutcome(); err != nil {
		return nil, filterError{err}
	}

	for name, at := range map[string]*time.Time{"since": &filters.query.Since, "until": &filters.query.Until} {
		if text := get(name); text != "" {
			var err error
			if *at, err = format.ParseTime(text, now); err != nil {
				return nil, filterError{err}
			}
		}
	}

	if err := format.CheckPeriod(filters.query.Since, filters.query.Until); err != nil {
		return nil, filterError{err}
	}

	if text := values.Get("before"); text != "" {
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil || n < 1 {
			return nil, filterError{fmt.Errorf("invalid before value %.40q: must be a call or entry number", text)}
		}
		filters.query.Before = n
	}

	return filters, nil
}

// isCountedBySlots reports whether the calls that the filter selects are those of whole slots of the counts.
func (f *filter) isCountedBySlots() bool {
	since := f.query.Since
	return len(f.values) == 0 || (len(f.values) == 1 && !since.IsZero() && since.Truncate(slotOfBar).Equal(since))
}

// expandShorthand moves filters such as agent:infra from the search text to the filters.
func (f *filter) expandShorthand(names []string) {
	var rest []string
	for _, word := range strings.Fields(f.values.Get("text")) {
		name, value, found := strings.Cut(word, ":")
		if found && value != "" && name != "text" && slices.Contains(names, name) {
			f.values.Set(name, value)
		} else {
			rest = append(rest, word)
		}
	}

	f.values.Del("text")
	if len(rest) > 0 {
		f.values.Set("text", strings.Join(rest, " "))
	}
}

// urlWith returns the address of a page with one filter changed. If value is "", the filter is removed.
func (f *filter) urlWith(path, name, value string) string {
	v := url.Values{}
	maps.Copy(v, f.values)
	v.Del(name)
	if value != "" {
		v.Set(name, value)
	}
	if len(v) == 0 {
		return path
	}
	return path + "?" + v.Encode()
}

func (f *filter) cliCommand(flags string) string {
	parts := []string{"bizra log"}
	times := map[string]time.Time{"since": f.query.Since, "until": f.query.Until}
	for _, name := range filterNames() {
		v := f.values.Get(name)

		// The command may run in another time zone than the browser.
		if _, err := format.ParseDuration(v); err != nil && !times[name].IsZero() {
			v = times[name].Format(time.RFC3339Nano)
		}
		if v != "" && name != "partial" {
			parts = append(parts, "--"+name+" "+format.Shell(v))
		}
	}
	if f.query.Partial && f.query.Text != "" {
		parts = append(parts, "--partial")
	}

	parts = append(parts, fmt.Sprintf("-n %d", rowsMax))
	if flags != "" {
		parts = append(parts, flags)
	}
	return strings.Join(parts, " ")
}

// period returns the times between which a page counts. Without a filter, it counts today.
func (f *filter) period(now time.Time) (since, until time.Time) {
	since = f.query.Since
	if since.IsZero() {
		since, _ = format.ParseTime("today", now) // cannot fail
	}
	return since, cmp.Or(f.query.Until, now)
}

// logPage has the filters and the paging of a list with a drawer.
type logPage struct {
	Path     string
	Facets   []facet
	Chosen   []choice // filters without a menu
	Search   string
	Keep     map[string]string // filters that stay when the user searches
	Older    string            // address of the next page
	Back     string            // address of the first page
	Newest   bool
	Filtered bool
}

// newLogPage leaves the facets to the caller. The names are those of the other filters.
func newLogPage(path string, f *filter, names ...string) logPage {
	p := logPage{
		Path:     path,
		Search:   f.given.Get("text"),
		Keep:     map[string]string{},
		Back:     f.urlWith(path, "", ""),
		Newest:   f.query.Before == 0,
		Filtered: len(f.values) > 0,
	}

	for name, values := range f.given {
		if name != "text" {
			p.Keep[name] = values[0]
		}
	}

	for _, name := range names {
		if v := f.values.Get(name); v != "" {
			p.Chosen = append(p.Chosen, choice{Text: name + ": " + v, Link: f.urlWith(path, name, "")})
		}
	}

	return p
}

type choice struct {
	Text, Link string
	Count      int64
	On         bool
}

type facet struct {
	Title   string // or the selected value
	On      bool
	Choices []choice
	Range   *dateRange // only for the period
}

// dateRange is a form for both ends of a period.
type dateRange struct {
	Path, Since, Until string
	Keep               url.Values // the other filters
}

// facet returns the menu of a filter. The links of the choices come as values of that filter.
func (f *filter) facet(path, name, title string, choices ...choice) facet {
	m := facet{Title: title, Choices: choices}
	is := f.values.Get(name)
	if is != "" {
		m.On = true
		m.Title = is
	}

	for i := range choices {
		c := &m.Choices[i]
		c.On = c.Link == is
		if c.On && m.On {
			m.Title = c.Text
		}
		c.Link = f.urlWith(path, name, c.Link)
	}

	return m
}

// scopeFacet returns the filter that switches the log between calls and all entries. Each has its own path, because
// agents may list the entries, and only readers the calls.
func (f *filter) scopeFacet(path string) facet {
	shared := filter{values: url.Values{}}
	for _, name := range []string{"since", "until"} {
		if f.values.Has(name) {
			shared.values.Set(name, f.values.Get(name))
		}
	}

	menu := facet{On: true}
	for _, one := range []choice{{Text: "Calls", Link: "/calls"}, {Text: "All entries", Link: "/ledger"}} {
		one.On = one.Link == path
		if one.On {
			menu.Title = one.Text
		}

		one.Link = shared.urlWith(one.Link, "", "")
		menu.Choices = append(menu.Choices, one)
	}
	return menu
}

func (f *filter) periodFacet(path string) facet {
	menu := f.facet(path, "since", "Any time", choice{Text: "Any time"}, choice{Text: "Today", Link: "today"},
		choice{Text: "Past 7 days", Link: "7d"}, choice{Text: "Past 30 days", Link: "30d"})

	// A relative time would change the form each minute.
	field := func(name string, at time.Time) string {
		if _, err := format.ParseDuration(f.values.Get(name)); err == nil || at.IsZero() {
			return ""
		}
		return at.In(f.zone).Format("2006-01-02T15:04")
	}
	menu.Range = &dateRange{path, field("since", f.query.Since), field("until", f.query.Until), maps.Clone(f.values)}
	menu.Range.Keep.Del("since")
	menu.Range.Keep.Del("until")
	return menu
}
