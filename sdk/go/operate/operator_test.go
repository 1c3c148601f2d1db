package operate

import (
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/pattern"
	"github.com/bizra/bizra/sdk/go/client"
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

func TestOperator_StopsAtFailedRead(t *testing.T) {
	ctx := t.Context()
	for name, run := range map[string]func(*Operator) (any, error){
		"Invite":   func(o *Operator) (any, error) { return o.Invite(ctx, grant.Invite{}) },
		"SetTeams": func(o *Operator) (any, error) { return o.SetTeams(ctx, "ada", nil) },
		"Promote":  func(o *Operator) (any, error) { return o.Promote(ctx, nil, "") },
		"Do":       func(o *Operator) (any, error) { return o.Do(ctx, RevokeAgent("ada", "")) },
		"Elevate": func(o *Operator) (any, error) {
			return Elevate(ctx, o.Client, client.Operator(o.Key), pattern.Pattern{})
		},
	} {
		t.Run(name, func(t *testing.T) {
			node := &scriptedNode{failAt: 1}
			_, err := run(&Operator{Client: node.dial(), Key: fsmtest.Key("operator")})
			check.ErrorIs(t, err, errInjected)
			check.Equal(t, node.requests, 1)
		})
	}
}

func TestCosign_CountsOnlyOperatorsOfRegion(t *testing.T) {
	fed := fsmtest.New(1, 1, fsmtest.TwoOperators)
	cosign := func(key pci.Signer, cosigners ...pci.Signer) error {
		operator := &Operator{Client: dialScriptedNode(federationResponses(fed)), Key: key, Cosigners: cosigners}
		return operator.cosign(t.Context(), Erase(Erasure{AgentID: "ada"}))
	}
	first := fed.Operators["a"]

	check.NoError(t, cosign(first, fsmtest.Key("a-bob")))
	check.NoError(t, cosign(fsmtest.Key("a-recovery")))

	wantError(t, cosign(first), "requires 2 operator signatures for this change and has 1")
	wantError(t, cosign(first, first), "requires 2 operator signatures for this change and has 1")
	wantError(t, cosign(first, fsmtest.Key("stranger")), "does not belong to an operator of region a")
}
