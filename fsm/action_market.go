package fsm

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

// Agents act in the region's market on behalf of their owners. When an epoch of the market has ended, the next proof
// that passes the first gates makes the machine append an entry that settles it.

func noMarket(region string) string {
	return fmt.Sprintf("region %q has no market, because its federation document does not define one; "+
		"an operator can adopt a document that does", region)
}

func readResource(o *pci.Object, name string) market.Resource {
	r, ok := market.ParseResource(o.Text(name, 16))
	if !ok {
		o.Failf("data.%s must be cpu, gpu, memory, storage, bandwidth, inference or consensus", name)
	}
	return r
}

// readTrade reads the data of a market action. Package market checks its values.
func (a *parsedAction) readTrade(o *pci.Object) {
	switch a.name {
	case action.MarketIssue:
		a.trade = market.Issue{
			Resource: readResource(o, "resource"),
			Quantity: o.Int("quantity"),
			Price:    o.Int("price_micro"),
		}
	case action.MarketReassess:
		a.trade = market.Reassess{License: readLicense(o), Price: o.Int("price_micro")}
	case action.MarketBuy:
		a.trade = readBuy(o)
	case action.MarketRelease:
		a.trade = market.Release{License: readLicense(o)}
	default:
		to := o.Text("to", entry.AgentIDBytesMax)
		if err := entry.CheckAgentID(to); err != nil { // owners' names have the form of agent ids
			o.Failf("data.to: %v", err)
		}
		a.trade = market.Pay{To: to, Amount: o.Int("amount_micro")}

		// Only the payee gives this key a meaning: it keeps two of its providers from crediting one payment.
		var provider [32]byte
		if o.Has("for") && !pci.DecodeHex(provider[:], o.Text("for", 2*len(provider))) {
			o.Failf("data.for must be a provider's public key, as 64 hexadecimal digits")
		}
	}
}

func readBuy(o *pci.Object) market.Buy {
	buy := market.Buy{License: readLicense(o), Limit: o.Int("limit_micro"), Price: o.Int("price_micro")}
	if !o.Has("quantity") {
		return buy
	}

	buy.Quantity = o.Int("quantity")
	if buy.Quantity < 1 {
		o.Failf("data.quantity must be at least 1; omit it to buy the whole license")
	}
	return buy
}

func readLicense(o *pci.Object) int64 {
	number := o.Int("license")
	if number < 0 {
		o.Failf("data.license is %d: licenses are numbered from 0", number)
	}
	return number
}

// openMarket returns the region's market, or nil if it has none.
func (m *Machine) openMarket() (*market.Market, error) {
	if m.region.Market == nil || m.market != nil {
		return m.market, nil
	}
	opened, err := market.Open(m.marketRecords(), *m.region.Market)
	if err != nil {
		return nil, fmt.Errorf("open the market of region %q: %w", m.cfg.Region, err)
	}
	m.market = opened
	return opened, nil
}

// adoptMarket applies the market rules of the document that has just come in force, or creates the market with them.
func (m *Machine) adoptMarket(logTime int64) error {
	if m.region.Market == nil {
		return nil
	}
	if err := m.applyMarketRules(*m.region.Market, logTime); err != nil {
		return fmt.Errorf("put the market's rules in force: %w", err)
	}

	m.scratch.Merge()
	return nil
}

func (m *Machine) applyMarketRules(rules market.Rules, logTime int64) error {
	_, exists, err := m.marketRecords().Head()
	if err != nil {
		return err
	}
	if !exists {
		m.market, err = market.Bootstrap(m.marketRecords(), rules, logTime)
		return err
	}

	mk, err := m.openMarket()
	if err != nil {
		return err
	}
	return mk.Adopt(logTime, rules)
}

// checkSupply denies a document that lowers the supply of credits by more than the treasury has.
func (m *Machine) checkSupply(next *federation.Document) error {
	region, ok := next.Region(m.cfg.Region)
	if !ok || region.Market == nil {
		return nil
	}

	head, founded, err := m.marketRecords().Head()
	if err != nil || !founded {
		return err
	}
	if less := head.Supply - region.Market.Supply; less > head.Treasury {
		return pci.Rejectf(pci.RejectSchema,
			"the document cannot be adopted: market.supply_micro is %d less than before, and the treasury has %d: "+
				"the rest belongs to owners", less, head.Treasury)
	}
	return nil
}

// checkTraders keeps agents that registered themselves out of the market. Their names cost nothing, so one person could
// collect many shares of the tax. Such an agent also chose its owner's name, which may be that of somebody else's
// account.
func (m *Machine) checkTraders(eval *evaluation) error {
	if eval.sender.Agent.SelfRegistered {
		return module.Deny(pci.RejectADLInvalidTx, reasonSelfRegistered)
	}

	pay, ok := eval.act.trade.(market.Pay)
	if !ok {
		return nil
	}

	payee, found, err := m.registry.Agent(m.exec(), pay.To)
	if err != nil {
		return err
	}
	paysSelfRegistered := found && payee.SelfRegistered && payee.RevokedMillis == 0
	if !paysSelfRegistered {
		return nil
	}

	// Nobody can stop the payments to an existing account by taking its name.
	if _, exists, err := m.marketRecords().Holder(pay.To); err != nil || exists {
		return err
	}
	return module.Deny(pci.RejectADLInvalidTx, reasonSelfRegistered)
}

// applyTrade applies a market action.
func (m *Machine) applyTrade(eval *evaluation) error {
	defer m.leave(m.enter(LayerMarket))

	mk, err := m.openMarket()
	if err != nil {
		return err
	}
	if err := m.checkTraders(eval); err != nil {
		return err
	}

	// An operator pays from the treasury.
	trade := eval.act.trade
	if pay, ok := trade.(market.Pay); ok && eval.sender.Operator {
		trade = market.Grant(pay)
	}

	// The market in memory cannot be rolled back, so nothing may deny the proof after this.
	actor := market.Actor{Owner: eval.sender.Agent.Owner}
	did, err := mk.Apply(eval.at.Log, actor, trade)
	var refusal *market.RefusedError
	switch {
	case errors.As(err, &refusal):
		if refusal.Value != 0 {
			eval.out.Beyond = &outcome.Overrun{Value: refusal.Value, Limit: refusal.Limit}
		}
		return module.Deny(refusal.Reason.Code(), string(refusal.Reason))
	case err != nil:
		return fmt.Errorf("take a step in the market: %w", err)
	}

	eval.out.Market = &outcome.Trade{Paid: did.Paid, Tax: did.Tax, Lapsed: did.Lapsed, Revoked: did.Revoked}
	if eval.act.name != action.MarketPay {
		eval.out.Market.License = &did.License
	}
	return nil
}

// settleDue settles the market's epochs that have ended, if any, in one entry.
func (m *Machine) settleDue(logTime int64) error {
	mk, err := m.openMarket()
	if err != nil || mk == nil || !mk.Due(logTime) {
		return err
	}
	return m.settle(mk, logTime)
}

func epochKey(number int64) []byte { return kv.Numbered(keyEpoch, number) }

func epochOf(h *market.Head, s *market.Settlement) *outcome.Epoch {
	return &outcome.Epoch{
		Number:       h.Epoch,
		Epochs:       s.Epochs,
		Tax:          s.Tax,
		PaidOut:      s.PaidOut,
		Each:         s.Each,
		Lapsed:       s.Lapsed,
		Revoked:      s.Revoked,
		Freed:        s.Freed,
		GiniBefore:   s.Before.Gate.Millionths(),
		GiniAfter:    s.After.Gate.Millionths(),
		HoldingsGini: s.After.Holdings.Millionths(),
		Holders:      h.Holders,
		Declared:     h.Declared,
		Treasury:     h.Treasury,
		Pot:          h.Pot,
	}
}

func (m *Machine) settle(mk *market.Market, logTime int64) error {
	m.enter(LayerMarket)
	settled, err := mk.Epoch(logTime)
	if err == nil {
		err = m.sweepReservations(logTime)
	}
	m.leave(LayerMarket)
	if err != nil {
		return fmt.Errorf("settle the market: %w", err)
	}

	m.scratch.Merge()
	head := mk.Head()
	index := uint64(m.log.Size()) //nolint:gosec // a size is never negative
	m.txn.Set(epochKey(head.Epoch), binary.BigEndian.AppendUint64(nil, index))
	return m.appendOwn(entry.KindEpoch, logTime, entry.Outcome{Epoch: epochOf(&head, &settled)})
}

// reexecuteEpoch re-executes the entry of an epoch, which must be due at that log time.
func (m *Machine) reexecuteEpoch(e *entry.Entry) error {
	if m.region == nil {
		return fmt.Errorf("%w: the entry settles an epoch before genesis", ErrDiverged)
	}

	mk, err := m.openMarket()
	switch {
	case err != nil:
		return err
	case mk == nil:
		return fmt.Errorf("%w: the entry settles an epoch, but the region has no market", ErrDiverged)
	case !mk.Due(e.TimeMillis):
		return fmt.Errorf("%w: no epoch of the market is due at log time %d", ErrDiverged, e.TimeMillis)
	}

	return m.settle(mk, e.TimeMillis)
}

// checkMarket checks that the market's records are consistent, and compares its epochs with the ledger.
func (m *Machine) checkMarket(ctx context.Context, v *View) error {
	mk, err := v.openMarket()
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	if err == nil {
		err = mk.Audit()
	}
	if err != nil {
		return err
	}

	last := int64(0)
	err = kv.ScanTable(ctx, v.snap, keyEpoch, func(key, value []byte) error {
		if index, err := kv.ParseIndex(value); err != nil || index < v.Horizon() {
			return err
		}
		last, err = v.checkEpoch(key, value)
		return err
	})
	allExpired := last == 0 && v.Horizon() > 0
	if err == nil && !allExpired && last != mk.Head().Epoch {
		err = fmt.Errorf("%w: the last recorded epoch is %d, but the market has settled %d",
			ErrDiverged, last, mk.Head().Epoch)
	}
	return err
}
