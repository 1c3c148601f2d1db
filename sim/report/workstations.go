package report

import (
	"maps"
	"slices"

	"github.com/bizra/bizra/internal/format"
)

// Workstations describes how the first region served its workstations.
type Workstations struct {
	Workstations    int            `json:"workstations"`
	AtOnceMS        Quantiles      `json:"at_once_ms"`       // from a record to its receipt, when all start together
	WorkingMS       Quantiles      `json:"working_ms"`       // the same in the third minute
	RulesAgeMS      Quantiles      `json:"rules_age_ms"`     // between two readings of the constitution
	PeakConnections map[string]int `json:"peak_connections"` // by node
	Starved         int            `json:"starved"`          // waited too long for a receipt or for the constitution
	Displaced       int            `json:"displaced"`        // connections from nodes to voters that ended
}

// Facts returns what the table and the page say about the workstations. l may be nil.
func (l *Workstations) Facts() []Step {
	if l == nil {
		return nil
	}

	var peaks []string
	for _, node := range slices.Sorted(maps.Keys(l.PeakConnections)) {
		peaks = append(peaks, sprintf("%d on %s", l.PeakConnections[node], node))
	}

	seconds := func(q Quantiles) string {
		return sprintf("p50 %.2f s, p99 %.2f s, max %.2f s.", q.P50/1000, q.P99/1000, q.Max/1000)
	}
	return []Step{
		{
			Title: "clients",
			Text: sprintf("%d workstations in one region, half of them behind one NAT. %d were starved, "+
				"and nodes lost %s.",
				l.Workstations, l.Starved, formatCount(l.Displaced, "connection")),
		},
		{Title: "burst", Text: "Time to commit: " + seconds(l.AtOnceMS)},
		{Title: "later", Text: "Time to commit: " + seconds(l.WorkingMS)},
		{Title: "rules", Text: "Refresh interval: " + seconds(l.RulesAgeMS)},
		{Title: "peak", Text: "Connections: " + format.List(peaks) + "."},
	}
}
