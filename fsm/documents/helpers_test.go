package documents_test

import (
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
