package activity

import (
	"context"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// scoreSums has the sums over the transitions of a slot.
type scoreSums struct {
	steps int64
	sums  [7]float64 // in the order of the table's columns
}

// score adds the scores of a transition, if the region accepted it.
func (w *Writer) score(r *fsm.Receipt, at time.Time) {
	if r.Code != pci.Success || r.Fate == nil || r.NTU == nil || r.Agent == nil {
		return
	}

	s := w.scores[slotOf(at)]
	s.steps++
	for i, v := range [...]float64{
		r.Fate.Composite, r.Fate.Scores.Fidelity, r.Fate.Scores.Accountability, r.Fate.Scores.Transparency,
		r.Fate.Scores.Ethics, r.NTU.Belief, r.Agent.PassRate,
	} {
		s.sums[i] += v
	}

	w.scores[slotOf(at)] = s
}

func (w *Writer) flushScores() {
	for slot, s := range w.scores {
		w.exec(`INSERT INTO scores VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO UPDATE SET
			steps = steps + excluded.steps, composite = composite + excluded.composite,
			fidelity = fidelity + excluded.fidelity, accountability = accountability + excluded.accountability,
				transparency = transparency + excluded.transparency,
			ethics = ethics + excluded.ethics, belief = belief + excluded.belief,
			pass_rate = pass_rate + excluded.pass_rate`,
			slot, s.steps, s.sums[0], s.sums[1], s.sums[2], s.sums[3], s.sums[4], s.sums[5], s.sums[6])
	}
}

// Scores returns average scores between two times, with the same steps as [Index.Counts].
func (x *Index) Scores(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.AverageScores, error) {
	return searchSteps(ctx, x, since, until, step, `SELECT `+stepTime+`, sum(steps),
		sum(composite) / sum(steps), sum(fidelity) / sum(steps),
		sum(accountability) / sum(steps), sum(transparency) / sum(steps),
			sum(ethics) / sum(steps), sum(belief) / sum(steps), sum(pass_rate) / sum(steps)
		FROM scores WHERE slot >= ?1 AND slot < ?2 GROUP BY (slot - ?1) / ?3 ORDER BY 1 LIMIT ?4`,
		func(s *wire.AverageScores) []any {
			return []any{
				&s.At, &s.Steps, &s.Composite, &s.Fidelity, &s.Accountability, &s.Transparency, &s.Ethics, &s.Belief,
				&s.PassRate,
			}
		})
}
