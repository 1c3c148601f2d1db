package fsmrig

import (
	"fmt"
	"maps"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// Operator is the signer of region a's operator.
type Operator struct {
	*fsmtest.Sender
	rig *Rig
}

// Operator returns a new signer for the operator. Every such signer produces the same sequence of nonces, so a test
// uses only one, or else [Rig.OperatorProof].
func (r *Rig) Operator() Operator { return Operator{r.Fed.Operator("a", r.Now), r} }

// SignAndSubmit submits an action, and fails the test unless its receipt has this code.
func (o Operator) SignAndSubmit(code pci.Code, action string, data map[string]any) fsm.Receipt {
	o.rig.T.Helper()
	return o.rig.SubmitExpect(code, o.Sign(action, data, ""))
}

// OperatorProof returns the operator's proof of an action. Its nonce is derived from the rig's Index, so two proofs
// share it unless a command is applied between them.
func (r *Rig) OperatorProof(action string, data map[string]any) *pci.Envelope {
	return r.Operator().Sign(action, data, "", func(d *pci.Draft) {
		d.Nonce = fsmtest.Key(fmt.Sprint("operator ", r.Index)).Seed()
	})
}

// Cosign returns a copy of an action's data with the signatures of further operators, made at the time at.
func Cosign(
	t *testing.T, d *federation.Document, action string, data map[string]any, at int64, keys ...pci.Signer,
) map[string]any {
	t.Helper()
	with := maps.Clone(data)
	if err := d.Cosign("a", action, with, &federation.Cosigners{AtMillis: at}, keys...); err != nil {
		t.Fatal(err)
	}
	return with
}
