package fsm_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestOperatorID_CannotBeAgentID(t *testing.T) {
	fed := fsmtest.New(1, 1)
	r := testregion.New(t, fed, "a")
	ada := fed.Agent("approver-ada", r.Now)
	r.Accept(fed.Operator("a", r.Now).Register("a", ada))
	thief := fed.Operator("a", r.Now+1)
	thief.AgentID = ada.AgentID
	thief.Sign("unused", map[string]any{}, "") // takes the nonce that the registration used
	if rec := r.Submit(thief.Register("a", fed.Agent("backdoor", r.Now)))[0]; rec.Accepted() {
		t.Errorf("an operator's key registered an agent, and the receipt says that %q did", rec.AgentID)
	}
}

// TestOperatorID_BelongsToItsKey: an id of the operators' form names the key that signed, also where anybody may
// register.
func TestOperatorID_BelongsToItsKey(t *testing.T) {
	fed := fsmtest.New(1, 1, fsmtest.OpenRegistration, fsmtest.Market)
	r := testregion.New(t, fed, "a")
	operator, other := fed.Operator("a", r.Now), outcome.OperatorID(fsmtest.Key("other").Public())
	pay := func(id string) *pci.Envelope {
		return operator.Sign("market.pay", map[string]any{"region": "a", "to": "ada", "amount_micro": 1_000_000}, "", func(d *pci.Draft) {
			d.AgentID = id
		})
	}

	open := func(id string) *pci.Envelope {
		return fed.Agent(id, r.Now).Sign("session.open", map[string]any{"region": "a", "session": "s"}, "")
	}
	for name, proof := range map[string]*pci.Envelope{
		"an operator pays as an agent":             pay("ada"),
		"an operator pays as another operator":     pay(other),
		"a newcomer takes an operator's id":        open(operator.AgentID),
		"a newcomer takes an id of that form":      open("operator-ada"),
		"an agent is registered as an operator is": operator.Register("a", fed.Agent(other, r.Now)),
	} {
		if rec := r.Submit(proof)[0]; rec.Accepted() || rec.HasEntry || !strings.Contains(rec.Message(), outcome.OperatorPrefix) {
			t.Errorf("%s: %v, entry %v: %s; want a refusal without an entry that explains the ids",
				name, rec.Code, rec.HasEntry, rec.Message())
		}
	}

	r.Accept(pay(operator.AgentID))
	r.Accept(open("operator"))
}
