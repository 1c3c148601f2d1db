package operate

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestUnlock_SignsUnderIDOfKey(t *testing.T) {
	fed := fsmtest.New(1, 1)
	responses := federationResponses(fed)
	responses["/v1/agents"] = wire.Agents{Agents: []wire.Agent{
		{AgentID: "bob", PublicKey: hexKey(fsmtest.Key("bob"))},
		{AgentID: "ada", PublicKey: hexKey(fsmtest.Key("ada"))},
	}}
	unlock := func(key pci.Signer) (*ApprovalSigner, error) {
		open := func(Passphrase) (pci.Signer, error) { return key, nil }
		return (&Approver{Region: dialScriptedNode(responses), Open: open}).Unlock(t.Context(), nil)
	}

	operator := fed.Operators["a"]
	check.Equal(t, check.Must(unlock(operator)).ID(), client.Operator(operator).AgentID)
	check.Equal(t, check.Must(unlock(fsmtest.Key("ada"))).ID(), "ada")

	_, err := unlock(fsmtest.Key("stranger"))
	wantError(t, err, "has not accepted your approver key")
}

func TestCheckReceipt_ReportsDenial(t *testing.T) {
	check.NoError(t, checkReceipt("approval", &outcome.Receipt{}, nil))
	check.ErrorIs(t, checkReceipt("approval", &outcome.Receipt{Code: pci.RejectRoleViolation}, nil), ErrDenied)
}
