package market_test

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/governance/market"
)

var errDisk = errors.New("the disk is gone")

// failingStore is a store that returns errDisk after callsLeft calls. A failed write still takes effect.
type failingStore struct {
	market.Store
	callsLeft int
}

func (f *failingStore) countCall() error {
	f.callsLeft--
	if f.callsLeft < 0 {
		return errDisk
	}
	return nil
}

func (f *failingStore) Head() (market.Head, bool, error) {
	if err := f.countCall(); err != nil {
		return market.Head{}, false, err
	}
	return f.Store.Head()
}

func (f *failingStore) PutHead(h market.Head) error {
	return errors.Join(f.countCall(), f.Store.PutHead(h))
}

func (f *failingStore) Holder(owner string) (market.Holder, bool, error) {
	if err := f.countCall(); err != nil {
		return market.Holder{}, false, err
	}
	return f.Store.Holder(owner)
}

func (f *failingStore) PutHolder(h market.Holder) error {
	return errors.Join(f.countCall(), f.Store.PutHolder(h))
}

func (f *failingStore) DeleteHolder(owner string) error {
	return errors.Join(f.countCall(), f.Store.DeleteHolder(owner))
}

func (f *failingStore) Holders(visit func(market.Holder) error) error {
	if err := f.countCall(); err != nil {
		return err
	}
	return f.Store.Holders(visit)
}

func (f *failingStore) License(number int64) (market.License, bool, error) {
	if err := f.countCall(); err != nil {
		return market.License{}, false, err
	}
	return f.Store.License(number)
}

func (f *failingStore) Licenses(visit func(market.License) error) error {
	if err := f.countCall(); err != nil {
		return err
	}
	return f.Store.Licenses(visit)
}

func (f *failingStore) PutLicense(l market.License) error {
	return errors.Join(f.countCall(), f.Store.PutLicense(l))
}

func (f *failingStore) DeleteLicense(number int64) error {
	return errors.Join(f.countCall(), f.Store.DeleteLicense(number))
}

// This test repeats one scenario, and fails a later store call each time. The error must be returned, and a market that
// may have written half a step must reject further steps.
func TestMarket_HandlesEveryStoreFailure(t *testing.T) {
	runScenario := func(store market.Store) (*market.Market, error) {
		m, err := market.Bootstrap(store, rulesWithGPUs(1), start)
		if err != nil {
			return nil, err
		}

		steps := []struct {
			owner  string
			action market.Action
		}{
			{"", market.Grant{To: "ann", Amount: 50 * credit}},
			{"", market.Grant{To: "ben", Amount: 50 * credit}},
			{"ann", issueGPUs(1)},
			{"ben", market.Buy{License: 0, Limit: 10 * credit, Price: 10 * credit}},
			{"ann", market.Issue{Quantity: 1, Price: 10 * credit}},
			{"ben", market.Release{License: 0}},
			{"ben", market.Pay{To: "ann", Amount: 40 * credit}},
		}

		for _, s := range steps {
			if _, err := m.Apply(start, actorFor(s.owner), s.action); err != nil {
				return m, err
			}
		}

		if _, err := m.Units(start, "ann"); err != nil {
			return m, err
		}
		if err := m.Adopt(start, abundantRules()); err != nil {
			return m, err
		}
		if _, err := m.SettleEpoch(start + hour); err != nil {
			return m, err
		}

		err = m.Audit()
		return m, err
	}

	failures, broken := 0, 0
	for calls := 0; ; calls++ {
		store := &failingStore{Store: market.NewInMemory(), callsLeft: calls}
		m, err := runScenario(store)
		if store.callsLeft >= 0 {
			if err != nil {
				t.Fatalf("nothing failed, and yet: %v", err)
			}
			break
		}

		if !errors.Is(err, errDisk) {
			t.Fatalf("call %d fails: %v", calls, err)
		}

		failures++
		if m == nil {
			continue
		}

		store.callsLeft = 1000
		if _, err := m.Apply(start+hour-1, actorFor("ann"), market.Pay{To: "cid", Amount: credit}); errors.Is(err, errDisk) {
			broken++
		}
	}

	if failures < 30 || broken < 10 {
		t.Errorf("%d calls failed, after %d the market had to be opened again", failures, broken)
	}
}
