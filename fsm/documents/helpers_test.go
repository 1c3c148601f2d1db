package documents_test

import (
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// applyStepExpect applies a step, and checks whether it becomes an entry.
func applyStepExpect(r *fsmrig.Rig, what string, step *entry.DocumentStep, doc *federation.Document, want bool) {
	r.T.Helper()
	size := r.Size()
	r.Apply(fsm.EncodeDocumentStep(r.Now, step, doc.Canonical()))
	if taken := r.Size() > size; taken != want {
		r.T.Fatalf("%s, %s: taken: %t, want %t", step.Step, what, taken, want)
	}
}

// withForgedEndorsement returns a copy of a step in which one bit of the last signature is flipped.
func withForgedEndorsement(step *entry.DocumentStep) *entry.DocumentStep {
	forged := *step
	forged.Endorsements = slices.Clone(step.Endorsements)
	forged.Endorsements[len(forged.Endorsements)-1].Signature[32] ^= 1
	return &forged
}
