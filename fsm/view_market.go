package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/computemarket"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
)

// cachedMarketStatus caches the status of the market, because computing it takes a pass over all holders.
type cachedMarketStatus struct {
	size   int64 // of the ledger
	status computemarket.Status
}

// publishMarketStatus caches the committed status of the market for views, if the market is open.
func (m *Machine) publishMarketStatus() {
	if status, ok := m.exchange.Status(); ok {
		m.marketStatus.Store(&cachedMarketStatus{m.log.Size(), status})
	}
}

// marketRules returns the active rules of the region's market, or [ErrNotFound].
func (v *View) marketRules() (*market.Rules, error) {
	doc, err := v.Document()
	if err != nil {
		return nil, err
	}

	region, ok := doc.Region(v.region)
	if !ok || region.Market == nil {
		return nil, fmt.Errorf("region %q has no market: %w", v.region, ErrNotFound)
	}
	return region.Market, nil
}

// Market returns the status of the region's market, or [ErrNotFound] if it has none.
func (v *View) Market() (*computemarket.Status, error) {
	size, err := v.Ledger().Size()
	if err != nil {
		return nil, err
	}

	// Computing the status takes a pass over all license holders, so use the cached one if it is of the same ledger
	// size.
	if v.market != nil && v.market.size == size {
		return &v.market.status, nil
	}

	rules, err := v.marketRules()
	if err != nil {
		return nil, err
	}
	return v.Trading().Status(*rules)
}

// Epochs lists the settlements of the compute market's epochs (accounting periods) before the given one, latest first.
// It returns at most min(countMax, [PageMax]) items.
func (v *View) Epochs(before int64, countMax int) ([]outcome.Epoch, error) {
	last, err := v.Trading().LastEpoch()
	if err != nil {
		return nil, err
	}

	// Stores scan only forward, and epochs without an entry have no record. So go backward in ranges of doubling size.
	var all []outcome.Epoch
	before = min(before, last+1)
	countMax = min(countMax, PageMax)
	for span := int64(PageMax); before > 0 && len(all) < countMax; span *= 2 {
		from := before - min(span, before)
		var records [][]byte
		if err := v.snap.Scan(epochKey(from), epochKey(before), func(_, record []byte) error {
			records = append(records, slices.Clone(record))
			return nil
		}); err != nil {
			return nil, fmt.Errorf("list epochs: %w", err)
		}

		for i := len(records) - 1; i >= 0 && len(all) < countMax; i-- {
			e, err := v.loadEpoch(records[i])
			if errors.Is(err, merkle.ErrPruned) {
				return all, nil // this record and the older ones are about to be deleted
			}
			if err != nil {
				return nil, err
			}
			all = append(all, *e)
		}

		before = from
	}

	return all, nil
}

// loadEpoch returns the settlement of a market epoch (accounting period). record is a value of the epoch index
// ([keyEpoch]): the index of the ledger entry with that settlement.
func (v *View) loadEpoch(record []byte) (*outcome.Epoch, error) {
	if len(record) != 8 {
		return nil, fmt.Errorf("epoch record has an invalid size of %d bytes", len(record))
	}

	index := int64(binary.BigEndian.Uint64(record)) //nolint:gosec // written from an int64
	e, err := v.Entry(index)
	if err != nil {
		return nil, err
	}
	if e.Outcome.Epoch == nil {
		return nil, fmt.Errorf("%w: entry %d is recorded as an epoch, but has kind %s", ErrDiverged, index, e.Kind)
	}

	s := e.Outcome.Epoch
	s.Index = index
	s.Time = outcome.Time(e.TimeMillis)
	return s, nil
}

// checkEpoch verifies that a record of the index of market epochs (accounting periods) points to the entry that settled
// that epoch, and returns the epoch's number.
func (v *View) checkEpoch(key, record []byte) (number int64, err error) {
	s, err := v.loadEpoch(record)
	if err != nil {
		return 0, err
	}
	if string(epochKey(s.Number)) != string(key) {
		return 0, fmt.Errorf("%w: entry %d settles epoch %d, but is recorded as %x",
			ErrDiverged, s.Index, s.Number, key[1:])
	}
	return s.Number, nil
}
