package report

import (
	"cmp"
	"io"
	"slices"
	"strings"

	"github.com/bizra/bizra/internal/format"
)

// Brief writes the answer of a run: a summary, the faults, the main timings, and the verdicts on the blueprint's
// targets. It is 80 columns wide. If the run went wrong, the last events come before it.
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
func (t *table) answer(run *Report) {
	t.wrapAt("", "", run.Summary())

	t.linef("")
	t.scope(run)
	t.faults(run)
	t.timing(run.timing(TimingReceipt), "proof to receipt")
	if timeouts := run.Timeouts(); timeouts != "" {
		t.wrap(indent, timeouts)
	}
	t.timing(run.timing(TimingAttestation), "proof to certificate")
	switch waiting := run.Proofs.Committed - run.Proofs.Attested; {
	case run.Regions == 1:
		t.section(TimingAttestation, "none, because there is no other region to sign")
	case waiting > 0:
		t.wrap(indent, sprintf("%s never attested", format.Count(waiting, "proof was", "proofs were")))
	}
	t.timing(run.timing(TimingWaiting), "proof to attested receipt")
	t.timing(run.timing(TimingPropagation), "certificate to each node")
	t.timing(run.timing(TimingFailover), "leader crash to next receipt")
	if outage := run.Outage(); outage != "" {
		t.section("outage", "%s", outage)
	}
	for i, late := range run.Stragglers {
		t.wrap(label(i, "stragglers"), late.String())
	}
	t.section("market", "%s", run.Market())
	t.section("invariants", "%s", run.invariantSummary())
	t.section("cost", "%s", run.cost())

	for i, target := range run.Targets() {
		if i == 0 {
			t.linef("")
		}

		text := sprintf("%s: %s %s.", target.Name, target.Measured, target.Of)
		if target.Verdict == Missed {
			text += " " + target.Note
		}
		t.section(target.Verdict, "%s", text)
	}
}

// scope writes what ran, and what is not modeled.
func (t *table) scope(r *Report) {
	t.section("ran", "%s", r.Ran())
	if locations := r.Locations(); locations != "" {
		t.section("locations", "%s", locations)
	}

	t.section("model", "%s", Model)
	for _, setting := range r.Settings {
		if setting.Name == SettingInterval { // it changes the attestation times below
			t.wrap(indent, "Regions take turns, and the checkpoint interval is "+setting.Simulated+".")
		}
	}
	if warning := r.Warning(); warning != "" {
		t.section("WARNING", "%s", warning)
	}
}

// faultsShown limits the faults in the answer.
const faultsShown = 20

func (t *table) faults(r *Report) {
	if len(r.Faults) == 0 {
		t.section("faults", "none")
	}

	byStart := func(a, b Fault) int { return cmp.Compare(a.From, b.From) }
	faults := slices.SortedStableFunc(slices.Values(r.Faults), byStart)
	for i, fault := range faults[:min(len(faults), faultsShown)] {
		t.wrap(label(i, "faults"), r.faultLine(fault))
	}
	if more := len(r.Faults) - faultsShown; more > 0 {
		t.wrap(indent, sprintf("and %d more; use --verbose to list all", more))
	}

	if omission := r.Omission(); omission != "" {
		t.section("omitted", "%s", omission)
	}
}

// timing writes one line about a timing, if the run has measured it.
func (t *table) timing(timing Timing, span string) {
	took := timing.Took
	switch {
	case timing.Count == 1:
		t.section(timing.Name, "%s: %s ms", span, ms(took.Max))
	case timing.Count > 1:
		t.section(timing.Name, "%s: p50 %s ms, p99 %s ms, max %s ms", span, ms(took.P50), ms(took.P99), ms(took.Max))
	}
}

// Timeouts says how the timings count the proofs without a response, or returns "" if there were none.
func (r *Report) Timeouts() string {
	if r.Proofs.Failed == 0 {
		return ""
	}
	return count(r.Proofs.Failed, "proof") + " without a response, counted at the client's timeout"
}

// invariantSummary says how many invariants held, and what became of the others.
func (r *Report) invariantSummary() string {
	parts := []string{share(r.Count(StatusHeld), len(r.Invariants)) + " held"}
	for _, status := range []string{StatusBroken, StatusNotChecked} {
		for _, invariant := range r.Invariants {
			if invariant.Status() == status {
				parts = append(parts, status+": "+invariant.Name)
			}
		}
	}
	return strings.Join(parts, "; ")
}

// cost says what the run took on this machine.
func (r *Report) cost() string {
	text := sprintf("%.0f s and %s", max(1, r.WallSeconds), size(r.PeakRSSBytes))
	if len(r.Memo) > 0 {
		text += "; identical work was shared between nodes"
	}
	return text
}
