package invariant

import (
	"encoding/hex"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/sim/internal/world"
)

// Proof is what the workload knows about a proof that it has submitted.
type Proof struct {
	Digest   [32]byte
	ToolCall bool
	Gate     string // that must refuse it; "" for a valid proof
}

// Decided checks an honest region's response to a proof. by names the gate that has refused it, if any.
//
// A valid proof must be accepted, and a valid tool call must have passed FATE with the leader's analysis. A bad proof
// must be refused by the gate that it was made to fail. An entry, of either, must never be lost.
func (a *Auditor) Decided(region string, sent Proof, outcome *submit.Result, by string) {
	r := &outcome.Receipt
	if r.HasEntry {
		a.Acknowledged(region, r)
	}
	if sent.Gate == "" {
		a.valid.checks.Add(1)
		switch {
		case by != "":
			a.valid.Violatedf("the %s gate in %s denied a valid proof: %w", by, region, world.Refusal(*outcome, nil))
		case sent.ToolCall && (r.Fate == nil || !r.Fate.Passed):
			a.valid.Violatedf("entry %d of %s is an accepted tool call that has not passed FATE", r.Index, region)
		case sent.ToolCall && !r.Fate.Scores.Fidelity.Measured():
			a.valid.Violatedf("entry %d of %s is a tool call whose input the leader did not analyze", r.Index, region)
		case r.Head != "" && r.Head != hex.EncodeToString(sent.Digest[:]):
			a.valid.Violatedf("entry %d of %s has the head %s, which is not the digest of its proof",
				r.Index, region, r.Head)
		}
		return
	}

	a.bad.checks.Add(1)
	switch by {
	case sent.Gate:
	case "":
		a.bad.Violatedf("%s accepted as entry %d a proof that the %s gate should have denied",
			region, r.Index, sent.Gate)
	default:
		a.bad.Violatedf("the %s gate in %s denied a proof that only the %s gate should deny: %w",
			by, region, sent.Gate, world.Refusal(*outcome, nil))
	}
}
