package fsmrig

import (
	"fmt"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// Credit is one credit in micro-credits.
const Credit = int64(market.Credit)

// Trader is an agent in the market that has an owner of its own.
type Trader struct {
	Rig      *Rig
	Agent    *fsmtest.Sender
	Operator *fsmtest.Sender
}

// RegisterTrader submits the registration of a trader. Its owner has no credits yet.
func (r *Rig) RegisterTrader(id string) *Trader {
	r.T.Helper()
	trader := &Trader{Rig: r, Agent: r.Fed.Agent(id, r.Now), Operator: r.Fed.Operator("a", r.Now)}
	key := federation.Key(trader.Agent.Key.Public())
	data := RegisterData(id, key.String(), trader.Owner())
	r.SubmitExpect(pci.Success, trader.Operator.Sign("agent.register", data, "", func(d *pci.Draft) {
		d.Nonce = fsmtest.Key("nonce-" + id).Seed()
	}))
	return trader
}

// Owner returns the name of the trader's owner, who holds its credits and licenses.
func (trader *Trader) Owner() string { return "owner-of-" + trader.Agent.AgentID }

// Proof returns the trader's proof of an action, with these pairs of field names and values.
func (trader *Trader) Proof(action string, pairs ...any) *pci.Envelope {
	trader.Agent.NowMillis = trader.Rig.Now
	return trader.Agent.Sign(action, RegionData(pairs...), "")
}

// IssueProof returns the market.issue for a new license with a declared price.
func (trader *Trader) IssueProof(resource string, quantity, price int64) *pci.Envelope {
	return trader.Proof("market.issue", "resource", resource, "quantity", quantity, "price_micro", price)
}

// BuyProof returns the market.buy for a whole license. limit is the most that it pays, and price the new declared
// price.
func (trader *Trader) BuyProof(license, limit, price int64) *pci.Envelope {
	return trader.Proof("market.buy", "license", license, "limit_micro", limit, "price_micro", price)
}

// BuyPartProof returns the market.buy for some units of a license, with a limit of 20 credits and a new price of 25.
func (trader *Trader) BuyPartProof(license, units int64) *pci.Envelope {
	return trader.Proof("market.buy",
		"license", license, "quantity", units, "limit_micro", 20*Credit, "price_micro", 25*Credit)
}

// ReassessProof returns the market.reassess that declares a new price for a license.
func (trader *Trader) ReassessProof(license, price int64) *pci.Envelope {
	return trader.Proof("market.reassess", "license", license, "price_micro", price)
}

// FundProof returns the operator's market.pay from the treasury to the trader's owner.
func (trader *Trader) FundProof(amount int64) *pci.Envelope {
	trader.Operator.NowMillis = trader.Rig.Now
	data := RegionData("to", trader.Owner(), "amount_micro", amount)
	return trader.Operator.Sign("market.pay", data, "", func(d *pci.Draft) {
		d.Nonce = fsmtest.Key(fmt.Sprintf("grant %d %s", trader.Rig.Index, trader.Owner())).Seed()
	})
}
