package sim

import (
	"encoding/hex"

	"github.com/bizra/bizra/consensus/submit"
)

// decided checks an honest region's answer to a proof of the workload. A valid proof must be accepted, and a valid
// tool call must have passed FATE with the leader's analysis. A bad proof must be refused by the gate that it was made
// to fail. An entry, of either, must never be lost.
func (a *Auditor) decided(region string, sent *proof, outcome *submit.Result) {
	r := &outcome.Receipt
	by := refusedBy(outcome)
	if r.HasEntry {
		a.acknowledged(acknowledged{region, r.Index, r.Digest})
	}
	if sent.gate == "" {
		a.valid.checks.Add(1)
		switch {
		case by != "":
			a.valid.violated("the gate %s of %s denied a valid proof: %w", by, region, refusal(*outcome, nil))
		case sent.purpose.call() && (r.Fate == nil || !r.Fate.Passed):
			a.valid.violated("entry %d of %s is an accepted tool call that has not passed FATE", r.Index, region)
		case sent.purpose.call() && !r.Fate.Scores.Fidelity.Measured():
			a.valid.violated("entry %d of %s is a tool call whose input the leader did not analyze", r.Index, region)
		case r.Head != "" && r.Head != hex.EncodeToString(sent.digest[:]):
			a.valid.violated("entry %d of %s has the head %s, which is not the digest of its proof",
				r.Index, region, r.Head)
		}
		return
	}

	a.bad.checks.Add(1)
	switch by {
	case sent.gate:
	case "":
		a.bad.violated("%s accepted as entry %d a proof that the gate %s must deny", region, r.Index, sent.gate)
	default:
		a.bad.violated("the gate %s of %s denied a proof that only the gate %s must deny: %w",
			by, region, sent.gate, refusal(*outcome, nil))
	}
}
