package sim

import (
	"encoding/hex"

	"github.com/bizra/bizra/consensus/submit"
)

// decided checks an honest region's answer to a proof of the workload. A valid proof must be accepted, and a valid
// transition must have passed FATE. A bad proof must be refused by the gate that it was made to fail. An entry, of
// either, must never be lost.
func (a *Auditor) decided(region string, p *proof, o *submit.Decided) {
	r, by := &o.Receipt, refusedBy(o)
	if r.HasEntry {
		a.acknowledged(acknowledged{region, r.Index, r.Digest})
	}
	if p.gate == "" {
		a.valid.checks.Add(1)
		switch {
		case by != "":
			a.valid.violated("the gate %s of %s refused a valid proof: %w", by, region, refusal(*o, nil))
		case p.purpose.transition() && (r.Fate == nil || !r.Fate.Passed):
			a.valid.violated("entry %d of %s is an accepted transition that has not passed FATE", r.Index, region)
		case r.Head != "" && r.Head != hex.EncodeToString(p.digest[:]):
			a.valid.violated("entry %d of %s has the head %s, which is not the digest of its proof", r.Index, region, r.Head)
		}
		return
	}

	a.bad.checks.Add(1)
	switch by {
	case p.gate:
	case "":
		a.bad.violated("%s accepted as entry %d a proof that the gate %s must refuse", region, r.Index, p.gate)
	default:
		a.bad.violated("the gate %s of %s refused a proof that only the gate %s must refuse: %w", by, region, p.gate, refusal(*o, nil))
	}
}
