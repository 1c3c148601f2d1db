package fsm

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/computemarket"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
)

// Agents trade in the region's market on behalf of their owners. Settlement is lazy: after a market epoch has ended,
// the next admitted proof is preceded by an entry that settles the epoch.

func noMarketMessage(region string) string {
	return fmt.Sprintf("region %q has no market, because its federation document does not define one; "+
		"an operator can adopt a document that does", region)
}

func (a *parsedAction) readTrade(data *pci.Object) { a.trade = computemarket.Read(a.name, data) }

func (m *Machine) applyTrade(eval *evaluation) error {
	defer m.leaveLayer(m.enterLayer(LayerMarket))
	return m.exchange.Apply(m.exec(), &eval.sender.Sender, eval.act.trade, &eval.out.Details)
}

// checkLicenses denies a session step if its agent's owner has too few free licensed units of the resources that the
// step requires. A step keeps its units reserved until a later step replaces it. The reservations of the steps that
// this one replaces are released first, so a call can reuse the units of its predecessor. A denial undoes both changes.
func (m *Machine) checkLicenses(eval *evaluation) error {
	step := &eval.act.step
	if err := m.exchange.EndReservations(m.exec(), step); err != nil {
		return err
	}

	required := m.requiredResources(eval.act)
	if len(required) == 0 {
		return nil
	}

	defer m.leaveLayer(m.enterLayer(LayerMarket))
	for _, resource := range required {
		if err := m.exchange.Reserve(m.exec(), &eval.sender.Agent, step, resource, &eval.out.Details); err != nil {
			return err
		}
	}
	return nil
}

// requiredResources returns the market resources that a session step must reserve: the one that its sender signed, and
// the one that the constitution (the federation's policy) declares for its tool.
func (m *Machine) requiredResources(act *parsedAction) (required []effect.Resource) {
	signed := act.call.Needs
	var declared effect.Resource
	if act.isCall() {
		declared = m.policy.effective.Tools.FindResource(act.call.Tool)
	}

	// The sender can add to the declared resource, but must not be able to lower or replace it.
	if signed.Kind == declared.Kind {
		signed.Quantity = max(signed.Quantity, declared.Quantity)
	} else if declared.Quantity > 0 {
		required = append(required, declared)
	}
	if signed.Quantity > 0 {
		required = append(required, signed)
	}
	return required
}

// activateMarketRules applies the market rules of the federation document that has just become active.
func (m *Machine) activateMarketRules() error {
	if err := m.exchange.Adopt(m.exec()); err != nil {
		return fmt.Errorf("activate market rules: %w", err)
	}

	m.actionTxn.Merge()
	return nil
}

// settleMarketIfDue settles the compute market if one of its epochs (accounting periods) has ended. The machine has no
// timer, so it checks this for each admitted proof.
func (m *Machine) settleMarketIfDue() error {
	if due, err := m.exchange.Due(m.exec()); err != nil || !due {
		return err
	}
	return m.settleMarket()
}

func epochKey(number int64) []byte { return kv.Numbered(keyEpoch, number) }

// settleMarket settles all epochs (accounting periods) of the compute market that have ended, appends one ledger entry
// for them, and indexes that entry by the number of the last epoch.
func (m *Machine) settleMarket() error {
	ex := m.exec()
	m.enterLayer(LayerMarket)
	settled, err := m.exchange.Settle(ex)
	m.leaveLayer(LayerMarket)
	if err != nil {
		return fmt.Errorf("settle the market: %w", err)
	}

	m.actionTxn.Merge()
	index := uint64(ex.EntryIndex) //nolint:gosec // an index is never negative
	m.txn.Set(epochKey(settled.Number), binary.BigEndian.AppendUint64(nil, index))
	return m.appendSystemEntry(entry.KindEpoch, ex.Now.LogMillis, entry.Outcome{Epoch: settled})
}

// replayEpoch replays a ledger entry that settled an epoch (accounting period) of the compute market. It returns
// [ErrDiverged] unless an epoch has ended by the entry's time.
func (m *Machine) replayEpoch(e *entry.Entry) error {
	if m.region == nil {
		return fmt.Errorf("%w: the entry settles an epoch before genesis", ErrDiverged)
	}

	due, err := m.exchange.Due(m.exec())
	switch {
	case err != nil:
		return err
	case m.region.Market == nil:
		return fmt.Errorf("%w: the entry settles an epoch, but the region has no market", ErrDiverged)
	case !due:
		return fmt.Errorf("%w: no market epoch is due at log time %d", ErrDiverged, e.TimeMillis)
	}

	return m.settleMarket()
}

// checkMarket is the stage of [Check] that audits the compute market's records, and compares the index of settled
// epochs with the ledger. It passes if the region has no market.
func (m *Machine) checkMarket(ctx context.Context, view *View) error {
	rules, err := view.marketRules()
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := view.Trading().Audit(*rules); err != nil {
		return err
	}

	lastSettled, err := view.Trading().LastEpoch()
	if err != nil {
		return err
	}

	lastRecorded := int64(0)
	err = kv.ScanTable(ctx, view.snap, keyEpoch, func(key, value []byte) error {
		if index, err := kv.ParseIndex(value); err != nil || index < view.Horizon() {
			return err
		}
		lastRecorded, err = view.checkEpoch(key, value)
		return err
	})

	// The scan skips entries before the horizon, which may be pruned. If it found no later one, the last settlement may
	// be among those.
	allExpired := lastRecorded == 0 && view.Horizon() > 0
	if err == nil && !allExpired && lastRecorded != lastSettled {
		err = fmt.Errorf("%w: the last recorded epoch is %d, but the market has settled %d",
			ErrDiverged, lastRecorded, lastSettled)
	}
	return err
}
