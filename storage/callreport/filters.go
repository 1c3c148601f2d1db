package callreport

import (
	"fmt"
	"strings"
	"time"

	"github.com/bizra/bizra/sdk/wire"
)

// Filters is the question that a list answers. Its fields have the names of the flags.
type Filters struct {
	Agent   string `json:"agent,omitempty"`
	Person  string `json:"person,omitempty"`
	Tool    string `json:"tool,omitempty"`
	Effect  string `json:"effect,omitempty"`
	Verdict string `json:"verdict,omitempty"`
	Result  string `json:"result,omitempty"`
	By      string `json:"by,omitempty"`
	Rule    string `json:"rule,omitempty"`
	Session string `json:"session,omitempty"`
	Text    string `json:"text,omitempty"`
	Partial bool   `json:"partial,omitempty"`

	Since time.Time `json:"since,omitzero"`
	Until time.Time `json:"until,omitzero"` // not included
}

func filtersOf(q *wire.CallQuery) Filters {
	return Filters{
		Agent: q.Agent, Person: q.Person, Tool: q.Tool, Effect: q.Effect, Verdict: q.Verdict, Result: q.Result,
		By: q.By, Rule: q.Rule, Session: q.Session, Text: q.Text, Partial: q.Partial,
		Since: q.Since.Truncate(time.Millisecond), Until: q.Until.Truncate(time.Millisecond),
	}
}

// String names each filter, and both ends of the time range.
func (f *Filters) String() string {
	var parts []string
	for _, filter := range [][2]string{
		{"agent", f.Agent},
		{"person", f.Person},
		{"tool", f.Tool},
		{"effect", f.Effect},
		{"verdict", f.Verdict},
		{"result", f.Result},
		{"by", f.By},
		{"rule", f.Rule},
		{"session", f.Session},
		{"text", f.Text},
	} {
		if filter[1] != "" {
			parts = append(parts, fmt.Sprintf("%s %q", filter[0], filter[1]))
		}
	}
	if f.Partial {
		parts = append(parts, "with partial matches")
	}
	if len(parts) == 0 {
		parts = append(parts, "all calls")
	}

	from, until := "from the first entry", "up to the last entry"
	if !f.Since.IsZero() {
		from = "from " + describeTime(f.Since)
	}
	if !f.Until.IsZero() {
		until = "up to but not including " + describeTime(f.Until)
	}
	return strings.Join(parts, ", ") + ", " + from + " " + until
}

// describeTime returns a time in the zone in which it was given, and in UTC, as the rows have it.
func describeTime(at time.Time) string {
	const layout = "2006-01-02 15:04:05.999 "
	inUTC := at.UTC().Format(layout + "UTC")
	if _, offset := at.Zone(); offset == 0 {
		return inUTC
	}
	return at.Format(layout+"-07:00") + " (" + inUTC + ")"
}
