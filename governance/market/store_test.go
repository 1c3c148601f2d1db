package market_test

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/bizra/bizra/governance/market"
)

var errDisk = errors.New("the disk is gone")

// failing is a store whose calls fail after the first left ones.
type failing struct {
	market.Store
	left int
}

func (f *failing) use() error {
	f.left--
	if f.left < 0 {
		return errDisk
	}
	return nil
}

func (f *failing) Head() (market.Head, bool, error) {
	if err := f.use(); err != nil {
		return market.Head{}, false, err
	}
	return f.Store.Head()
}

func (f *failing) PutHead(h market.Head) error { return errors.Join(f.use(), f.Store.PutHead(h)) }

func (f *failing) Holder(owner string) (market.Holder, bool, error) {
	if err := f.use(); err != nil {
		return market.Holder{}, false, err
	}
	return f.Store.Holder(owner)
}

func (f *failing) PutHolder(h market.Holder) error {
	return errors.Join(f.use(), f.Store.PutHolder(h))
}

func (f *failing) DeleteHolder(owner string) error {
	return errors.Join(f.use(), f.Store.DeleteHolder(owner))
}

func (f *failing) Holders(visit func(market.Holder) error) error {
	if err := f.use(); err != nil {
		return err
	}
	return f.Store.Holders(visit)
}

func (f *failing) License(number int64) (market.License, bool, error) {
	if err := f.use(); err != nil {
		return market.License{}, false, err
	}
	return f.Store.License(number)
}

func (f *failing) Licenses(visit func(market.License) error) error {
	if err := f.use(); err != nil {
		return err
	}
	return f.Store.Licenses(visit)
}

func (f *failing) PutLicense(l market.License) error {
	return errors.Join(f.use(), f.Store.PutLicense(l))
}

func (f *failing) DeleteLicense(number int64) error {
	return errors.Join(f.use(), f.Store.DeleteLicense(number))
}

// TestEveryCallOfTheStoreMayFail repeats a few steps and lets another call of the store fail each time. The error must
// be returned, and a market that may have written half a step must refuse further ones.
func TestEveryCallOfTheStoreMayFail(t *testing.T) {
	story := func(store market.Store) (*market.Market, error) {
		m, err := market.Bootstrap(store, plenty(), start)
		if err != nil {
			return nil, err
		}

		steps := []struct {
			owner  string
			action market.Action
		}{
			{"", market.Grant{To: "ann", Amount: 50 * credit}},
			{"", market.Grant{To: "ben", Amount: 50 * credit}},
			{"ann", market.Issue{Quantity: 1, Price: 10 * credit}},
			{"ben", market.Buy{License: 0, Limit: 10 * credit, Price: 10 * credit}},
			{"ann", market.Issue{Quantity: 1, Price: 10 * credit}},
			{"ben", market.Release{License: 0}},
			{"ben", market.Pay{To: "ann", Amount: 40 * credit}},
		}

		for _, s := range steps {
			if _, err := m.Apply(start, by(s.owner), s.action); err != nil {
				return m, err
			}
		}

		if _, err := m.Units(start, "ann"); err != nil {
			return m, err
		}
		if err := m.Adopt(start, plenty()); err != nil {
			return m, err
		}
		if _, err := m.Epoch(start + hour); err != nil {
			return m, err
		}

		err = m.Audit()
		return m, err
	}

	failures, broken := 0, 0
	for calls := 0; ; calls++ {
		store := &failing{Store: market.NewInMemory(), left: calls}
		m, err := story(store)
		if store.left >= 0 {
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

		store.left = 1000
		if _, err := m.Apply(start+hour-1, by("ann"), market.Pay{To: "cid", Amount: credit}); errors.Is(err, errDisk) {
			broken++
		}
	}

	if failures < 30 || broken < 10 {
		t.Errorf("%d calls failed, after %d the market had to be opened again", failures, broken)
	}
}

func TestOpenRefuses(t *testing.T) {
	store := market.NewInMemory()
	if _, err := market.Open(store, plenty()); !errors.Is(err, market.ErrNotBootstrapped) {
		t.Errorf("no market: %v", err)
	}
	if _, err := market.Bootstrap(store, plenty(), -1); !errors.Is(err, market.ErrTime) {
		t.Errorf("a time before all times: %v", err)
	}
	if _, err := market.Bootstrap(store, plenty(), start); err != nil {
		t.Fatal(err)
	}
	if _, err := market.Bootstrap(store, plenty(), start); !errors.Is(err, market.ErrBootstrapped) {
		t.Errorf("founded twice: %v", err)
	}

	put := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}

	put(store.PutHolder(market.Holder{Owner: "ann", Value: credit - 1, Licenses: []int64{0}}))
	if _, err := market.Open(store, plenty()); !errors.Is(err, market.ErrRecords) {
		t.Errorf("a holder below one credit: %v", err)
	}

	put(store.PutHolder(market.Holder{Owner: "ann", Value: credit, Licenses: []int64{0}}))
	m, err := market.Open(store, plenty())
	if err != nil {
		t.Fatal(err)
	}
	if err := m.Audit(); !errors.Is(err, market.ErrRecords) {
		t.Errorf("a license that is not there: %v", err)
	}
	if _, err := m.Apply(start, by("ann"), market.Pay{To: "ben", Amount: credit}); !errors.Is(err, market.ErrRecords) {
		t.Errorf("a license that is not there, in a step: %v", err)
	}

	put(store.PutHead(market.Head{}))
	if _, err := market.Open(store, plenty()); !errors.Is(err, market.ErrRecords) {
		t.Errorf("a head without resources: %v", err)
	}
}

// TestDamagedRecordsAreNotCountedWith checks that Audit and every step that reads a record out of range return an
// error.
func TestDamagedRecordsAreNotCountedWith(t *testing.T) {
	holder := market.Holder{
		Owner:       "ann",
		Balance:     100 * credit,
		Value:       5 * credit,
		Units:       [market.ResourceCount]int64{1},
		TaxedMillis: start,
		Licenses:    []int64{0},
	}

	license := market.License{Owner: "ann", Quantity: 1, Price: 5 * credit, IssuedMillis: start, DeclaredMillis: start}
	for name, damage := range map[string]func(*market.Holder, *market.License){
		"no resource":         func(_ *market.Holder, l *market.License) { l.Resource = market.ResourceCount },
		"no units":            func(_ *market.Holder, l *market.License) { l.Quantity = 0 },
		"too many units":      func(_ *market.Holder, l *market.License) { l.Quantity = math.MaxInt64 },
		"a price below all":   func(_ *market.Holder, l *market.License) { l.Price = math.MinInt64 },
		"a price above all":   func(_ *market.Holder, l *market.License) { l.Price = math.MaxInt64 },
		"declared in no time": func(_ *market.Holder, l *market.License) { l.DeclaredMillis = math.MaxInt64 },
		"taxed in no time":    func(h *market.Holder, _ *market.License) { h.TaxedMillis = math.MinInt64 },
		"a raise above all":   func(_ *market.Holder, l *market.License) { l.Raise = math.MaxInt64 },
		"debts":               func(h *market.Holder, _ *market.License) { h.Balance = math.MinInt64 },
	} {
		store := market.NewInMemory()
		h := holder
		l := license
		damage(&h, &l)
		head := market.Head{
			Supply:      100 * credit,
			StartMillis: start,
			TimeMillis:  start,
			Next:        1,
			Licenses:    1,
			Holders:     1,
			Declared:    5 * credit,
			Issued:      []int64{1, 0, 0, 0, 0, 0, 0},
		}
		if err := errors.Join(store.PutHead(head), store.PutHolder(h), store.PutLicense(l)); err != nil {
			t.Fatal(err)
		}

		open := func() *market.Market {
			m, err := market.Open(store, plenty())
			if err != nil {
				t.Fatal(err)
			}
			return m
		}

		_, stepped := open().Apply(start+1, by("ann"), market.Release{})
		_, settled := open().Epoch(start + hour)
		_, used := open().Units(start+1, "ann")
		for what, err := range map[string]error{"step": stepped, "epoch": settled, "units": used} {
			if !errors.Is(err, market.ErrRecords) {
				t.Errorf("%s: %s returned %v, want ErrRecords", name, what, err)
			}
		}

		if err := open().Audit(); !errors.Is(err, market.ErrRecords) {
			t.Errorf("%s: audit: %v", name, err)
		}
	}
}

// goldenRecords is the SHA-256 of all records after 3,000 steps. It must be the same on every processor.
const goldenRecords = "85a5cd5009c1fdaf4f3ecc273bcf5f1918f32d57918396bc00c564bf548b55d1"

func TestGolden(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 0))
	w := newWorld(t, scarce(64))
	did := tally{}
	for range 3000 {
		w.now += r.Int64N(hour / 50)
		if w.Due(w.now) {
			w.settle(t, did)
		}
		owner := someOwner(r)
		w.step(t, did, by(owner), someAction(r, w, owner))
	}

	did.want(t, "epoch", "market.Issue", "market.Buy", "market.Reassess", "revoked", "freed")
	if sum := sha256.Sum256([]byte(fmt.Sprintf("%s%d", w.dump(t), w.HighestInequality().Gate.Millionths()))); hex.EncodeToString(sum[:]) != goldenRecords {
		t.Errorf("the records have hash %x, want %s", sum, goldenRecords)
	}
}
