// Package computemarket is the state machine module that runs a region's market. It stores the records of package
// market, lets agents trade on behalf of their owners, and reserves licensed units for running calls.
//
// The rules of the market are in package market. This package does not append the entry of an epoch: the machine does.
package computemarket

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

// Exchange keeps a region's market in memory. The zero value opens it at the first use. Only the goroutine that applies
// commands may use it, always with the same [module.Exec.Tx].
type Exchange struct{ market *market.Market }

// open returns the region's market, and loads it on first use. It returns nil if the region has none.
func (x *Exchange) open(ex *module.Exec) (*market.Market, error) {
	if ex.Region.Market == nil || x.market != nil {
		return x.market, nil
	}
	opened, err := market.Open(recordsOf(ex), *ex.Region.Market)
	if err != nil {
		return nil, fmt.Errorf("open the market of region %q: %w", ex.Region.Name, err)
	}
	x.market = opened
	return opened, nil
}

// Adopt applies the market rules of the federation document that has just become active, or creates the region's market
// with them.
func (x *Exchange) Adopt(ex *module.Exec) error {
	if ex.Region.Market == nil {
		return nil
	}

	rules := *ex.Region.Market
	_, exists, err := recordsOf(ex).Head()
	if err != nil {
		return err
	}
	if !exists {
		x.market, err = market.Bootstrap(recordsOf(ex), rules, ex.Now.LogMillis)
		return err
	}

	opened, err := x.open(ex)
	if err != nil {
		return err
	}
	return opened.Adopt(ex.Now.LogMillis, rules)
}

// CheckSupply denies the next federation document if it lowers the supply of the market's credits by more than the
// treasury has, because the rest belongs to owners.
func CheckSupply(ex *module.Exec, next *federation.Document) error {
	region, ok := next.Region(ex.Region.Name)
	if !ok || region.Market == nil {
		return nil
	}

	head, exists, err := recordsOf(ex).Head()
	if err != nil || !exists {
		return err
	}
	if reduction := head.Supply - region.Market.Supply; reduction > head.Treasury {
		return pci.Rejectf(pci.RejectSchema,
			"cannot adopt the federation document: it lowers market.supply_micro by %d, "+
				"but the treasury holds only %d and the rest belongs to owners", reduction, head.Treasury)
	}
	return nil
}

// Apply applies a market action, and describes the result in out. The market in memory cannot be rolled back, so
// nothing may deny the proof afterward.
func (x *Exchange) Apply(ex *module.Exec, from *registry.Sender, trade market.Action, out *outcome.Details) error {
	opened, err := x.open(ex)
	if err != nil {
		return err
	}
	if err := checkNotSelfRegistered(ex, &from.Agent, trade); err != nil {
		return err
	}

	// An operator pays from the treasury.
	pay, isPayment := trade.(market.Pay)
	if isPayment && from.Operator {
		trade = market.Grant(pay)
	}

	actor := market.Actor{Owner: from.Agent.Owner}
	result, err := opened.Apply(ex.Now.LogMillis, actor, trade)
	var refusal *market.RefusedError
	switch {
	case errors.As(err, &refusal):
		// Some refusals say which value exceeded which limit.
		if refusal.Value != 0 {
			out.Beyond = &outcome.Overrun{Value: refusal.Value, Limit: refusal.Limit}
		}
		return module.Deny(refusal.Reason.Code(), string(refusal.Reason))
	case err != nil:
		return fmt.Errorf("apply market transaction: %w", err)
	}

	out.Market = &outcome.Trade{Paid: result.Paid, Tax: result.Tax, Lapsed: result.Lapsed, Revoked: result.Revoked}
	if !isPayment {
		out.Market.License = &result.License
	}
	return nil
}

// checkNotSelfRegistered denies a trade by a self-registered agent, or a payment to one. trade may be nil.
//
// Such agents cost nothing to create, and the market distributes its tax equally among holders, so one person could
// collect many shares. They also choose their owner's name, which may be that of someone else's market account.
func checkNotSelfRegistered(ex *module.Exec, agent *registry.Agent, trade market.Action) error {
	if agent.SelfRegistered {
		return module.Deny(pci.RejectADLInvalidTx, reasonSelfRegistered)
	}

	pay, ok := trade.(market.Pay)
	if !ok {
		return nil
	}

	// pay.To is an owner's name, and a self-registered agent's owner is its own ID.
	payee, _, err := registry.LoadAgent(ex.ParentTx, pay.To)
	paysSelfRegistered := payee.SelfRegistered && payee.RevokedMillis == 0
	if err != nil || !paysSelfRegistered {
		return err
	}

	// If the account already exists, allow the payment. Otherwise anyone could block it by registering under its name.
	if _, exists, err := recordsOf(ex).Holder(pay.To); err != nil || exists {
		return err
	}
	return module.Deny(pci.RejectADLInvalidTx, reasonSelfRegistered)
}

// Due reports whether an epoch, the market's hourly settlement period, has ended. It is false if the region has no
// market.
func (x *Exchange) Due(ex *module.Exec) (bool, error) {
	opened, err := x.open(ex)
	if err != nil || opened == nil {
		return false, err
	}
	return opened.IsEpochDue(ex.Now.LogMillis), nil
}

// Settle collects and distributes the market's tax for all hourly epochs that have ended by log time, the ledger's
// monotonic clock. It also removes expired reservations of licensed units. Call it only if [Exchange.Due] is true.
func (x *Exchange) Settle(ex *module.Exec) (*outcome.Epoch, error) {
	settled, err := x.market.SettleEpoch(ex.Now.LogMillis)
	if err != nil {
		return nil, err
	}
	if err := sweepReservations(ex); err != nil {
		return nil, err
	}

	head := x.market.Head()
	return epochOf(&head, &settled), nil
}

// epochOf converts a settlement of the market's hourly epochs, and the market's totals h after it, to the outcome that
// the ledger entry records.
func epochOf(h *market.Head, s *market.Settlement) *outcome.Epoch {
	return &outcome.Epoch{
		Number:   h.Epoch,
		Epochs:   s.Epochs,
		Tax:      s.Tax,
		PaidOut:  s.PaidOut,
		Each:     s.Each,
		Lapsed:   s.Lapsed,
		Revoked:  s.Revoked,
		Gini:     int64(s.Gini),
		Holders:  h.Holders,
		Declared: h.Declared,
		Treasury: h.Treasury,
		Pot:      h.Pot,
	}
}
