package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
)

// MarketStatus is the state of a region's market at the last entry.
type MarketStatus struct {
	Head      market.Head
	Rules     market.Rules
	Resources [market.ResourceCount]market.Inequality
	Highest   market.Inequality // among the resources
}

// marketAt caches the status of the market, because computing it takes a pass over all holders.
type marketAt struct {
	size   int64 // of the ledger
	status MarketStatus
}

func marketStatusOf(mk *market.Market) MarketStatus {
	s := MarketStatus{Head: mk.Head(), Rules: mk.Rules(), Highest: mk.HighestInequality()}
	for kind := range market.ResourceCount {
		s.Resources[kind] = mk.Inequality(kind)
	}
	return s
}

// showMarket caches the committed status of the market for views, if the market is open.
func (m *Machine) showMarket() {
	if m.market != nil {
		m.committed.Store(&marketAt{m.log.Size(), marketStatusOf(m.market)})
	}
}

// openMarket returns the market for reading, or [ErrNotFound].
func (v *View) openMarket() (*market.Market, error) {
	doc, err := v.Document()
	if err != nil {
		return nil, err
	}
	region, ok := doc.Region(v.region)
	if !ok || region.Market == nil {
		return nil, fmt.Errorf("market: region %q has none: %w", v.region, ErrNotFound)
	}
	return market.Open(marketRecords{kv.NewTx(v.snap, v.snap)}, *region.Market)
}

// Market returns the status of the region's market, or [ErrNotFound] if it has none.
func (v *View) Market() (*MarketStatus, error) {
	size, err := v.Ledger().Size()
	if err != nil {
		return nil, err
	}
	if v.market != nil && v.market.size == size {
		return &v.market.status, nil
	}

	mk, err := v.openMarket()
	if err != nil {
		return nil, err
	}

	s := marketStatusOf(mk)
	return &s, nil
}

// Holder returns an owner's record in the market, or [ErrNotFound]. Tax since the owner's last action is not deducted
// yet.
func (v *View) Holder(owner string) (*market.Holder, error) {
	what := fmt.Sprintf("owner %.80q in the market", owner)
	return kv.Get[market.Holder](v.snap, stateHolder.Key(owner), what)
}

// Holders lists the records of owners whose names come after the given one, sorted by name. It returns at most countMax
// and [PageMax].
func (v *View) Holders(after string, countMax int) ([]market.Holder, error) {
	return kv.List[market.Holder](v.snap, stateHolder, stateHolder.After(after), countMax)
}

// License returns the license with a number, or [ErrNotFound]. It may have lapsed since its holder's last action.
func (v *View) License(number int64) (*market.License, error) {
	return kv.Get[market.License](v.snap, licenseKey(number), fmt.Sprintf("license %d", number))
}

// Licenses lists the licenses from a number on, in order. It returns at most countMax and [PageMax].
func (v *View) Licenses(from int64, countMax int) ([]market.License, error) {
	return kv.List[market.License](v.snap, stateLicense, licenseKey(max(from, 0)), countMax)
}

// Epochs lists the settlements of the market before the given epoch, newest first. It returns at most countMax and
// [PageMax].
func (v *View) Epochs(before int64, countMax int) ([]outcome.Epoch, error) {
	var head market.Head
	if _, err := kv.Load(v.snap, stateMarket.Key(""), &head); err != nil {
		return nil, err
	}

	// Stores scan only forwards, and epochs without an entry have no record. So scan ever longer ranges, going back.
	var all []outcome.Epoch
	before = min(before, head.Epoch+1)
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
			e, err := v.epochAt(records[i])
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

func (v *View) epochAt(record []byte) (*outcome.Epoch, error) {
	if len(record) != 8 {
		return nil, fmt.Errorf("record of an epoch has %d bytes", len(record))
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

// checkEpoch compares the record of an epoch with the entry that it names.
func (v *View) checkEpoch(key, record []byte) (number int64, err error) {
	s, err := v.epochAt(record)
	if err != nil {
		return 0, err
	}
	if string(epochKey(s.Number)) != string(key) {
		return 0, fmt.Errorf("%w: entry %d settles epoch %d, but is recorded as %x",
			ErrDiverged, s.Index, s.Number, key[1:])
	}
	return s.Number, nil
}
