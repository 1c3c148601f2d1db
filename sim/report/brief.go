package report

import (
	"io"
	"strings"
)

// Brief writes the answer of a run: one sentence, the verdicts and five figures. It fits a terminal of 80 by 24
// characters. If the run went wrong, the last events come before it.
func (r *Report) Brief(w io.Writer) error {
	t := &table{}
	if len(r.Broken) > 0 || r.Failure != "" {
		t.verdict(r)
		t.linef("")
	}
	t.answer(r)

	_, err := t.out.WriteTo(w)
	return err
}

// answer writes the last screen.
func (t *table) answer(r *Report) {
	t.wrapAt("", "", r.Summary())

	t.linef("")
	for _, target := range r.Targets() {
		switch target.Verdict {
		case Met:
			t.section(Met, "%s: %s %s.", target.Name, target.Measured, target.Of)
		case Missed:
			t.section(Missed, "%s: %s %s. %s", target.Name, target.Measured, target.Of, target.Note)
		default:
			t.section(NotTested, "%s. %s", target.Name, target.Note)
		}
	}

	t.linef("")
	t.timing("commit", r.timing("commit"), "after a proof")
	t.timing("attested", r.timing("certificate"), "after a checkpoint")
	t.timing("every node", r.timing("every node"), "after a certificate")
	t.section("invariants", "%s", r.invariantSummary())
	t.section("cost", "%s", r.cost())
}

// timing writes one line about a timing, if the run has measured it.
func (t *table) timing(name string, timing Timing, since string) {
	if timing.Count > 0 {
		t.section(name, "%s ms %s (median), %s ms at most", ms(timing.Took.P50), since, ms(timing.Took.Max))
	}
}

// invariantSummary says how many invariants held, and what became of the others.
func (r *Report) invariantSummary() string {
	parts := []string{share(r.Count(StatusHeld), len(r.Invariants)) + " held"}
	for _, status := range []string{StatusBroken, StatusNotChecked} {
		if n := r.Count(status); n > 0 {
			parts = append(parts, sprintf("%d %s", n, status))
		}
	}
	return strings.Join(parts, ", ")
}

// cost says what the run took on this machine.
func (r *Report) cost() string {
	text := sprintf("%.0f s and %s", max(1, r.WallSeconds), size(r.PeakRSSBytes))
	if len(r.Memo) > 0 {
		text += "; identical work was shared between nodes"
	}
	return text
}
