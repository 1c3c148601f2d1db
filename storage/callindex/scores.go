package callindex

import (
	"context"
	"strings"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// scoreKey is the key of the table scores.
type scoreKey struct {
	slot int64
	name string
}

type scoreSum struct {
	calls int64
	total float64
}

// addScores adds the measured scores of a call. Denied calls count too, because an accepted one has no low score.
func (w *Writer) addScores(r *outcome.Details, at time.Time) {
	if r.Fate == nil {
		return
	}

	add := func(name string, value float64) {
		key := scoreKey{slotOf(at), name}
		sum := w.scores[key]
		w.scores[key] = scoreSum{sum.calls + 1, sum.total + value}
	}

	add("calls", 1)
	if r.Fate.HasMeasuredEthics() {
		add("composite", r.Fate.Composite)
	}
	for _, score := range r.Fate.Scores.All() {
		if score.Measured() {
			add(score.Name, float64(score.Value))
		}
	}
	if r.Agent != nil {
		add("reputation", r.Agent.Reputation)
	}
}

func (w *Writer) flushScores() {
	for key, sum := range w.scores {
		w.exec(`INSERT INTO scores VALUES (?, ?, ?3, ?4) ON CONFLICT DO UPDATE SET n = n + ?3, total = total + ?4`,
			key.slot, key.name, sum.calls, sum.total)
	}
}

// Scores returns average scores between two times, with the same steps as [Index.Counts].
func (x *Index) Scores(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.AverageScores, error) {
	columns := []string{stepTime, "sum(n) FILTER (WHERE name = 'calls')"}
	for _, name := range []string{"composite", "fidelity", "accountability", "transparency", "ethics", "reputation"} {
		only := " FILTER (WHERE name = '" + name + "')"
		columns = append(columns, "sum(total)"+only+" / sum(n)"+only)
	}

	query := `SELECT ` + strings.Join(columns, ", ") + `
		FROM scores WHERE slot >= ?1 AND slot < ?2 GROUP BY (slot - ?1) / ?3 ORDER BY 1 LIMIT ?4`
	return queryTimeBuckets(ctx, x, since, until, step, query, func(s *wire.AverageScores) []any {
		return []any{
			&s.At, &s.Calls, &s.Composite, &s.Fidelity, &s.Accountability, &s.Transparency, &s.Ethics, &s.Reputation,
		}
	})
}
