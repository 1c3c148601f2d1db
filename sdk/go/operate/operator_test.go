package operate

import (
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestOperator_RejectsForgedCosignature(t *testing.T) {
	fed := fsmtest.New(1, 1, fsmtest.TwoOperators)
	erase := func() Action { return Action{Name: action.AttachmentErase, Data: map[string]any{"agent_id": "ada"}} }
	operator := &Operator{
		Client: dialFakeNode(t, map[string]any{"/v1/federation": wire.Federation{Region: "a", Document: fed.Document.Canonical()}}),
		Key:    fed.Operators["a"],
		Signed: &federation.Cosigners{AtMillis: time.Now().UnixMilli()},
	}
	check.NoError(t, fed.Document.Cosign("a", action.AttachmentErase, erase().Data, operator.Signed, fsmtest.Key("a-bob")))
	check.NoError(t, operator.cosign(t.Context(), erase()))

	operator.Signed.Signatures[0].Signature[40] ^= 1
	check.ErrorIs(t, operator.cosign(t.Context(), erase()), ErrCosignature)
}
