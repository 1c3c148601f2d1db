package fsm

import (
	"encoding/binary"
	"fmt"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/market"
)

// marketRecords stores the market's records as state records, so that the state commitment covers them. txn is a
// transaction over base.
type marketRecords struct {
	enc  encoding
	txn  *store.Txn
	base store.Reader
}

func (m *Machine) marketRecords() marketRecords { return marketRecords{m.enc, m.scratch, m.st} }

func licenseKey(number int64) []byte {
	key := make([]byte, 0, 1+len(stateLicense)+8)
	key = append(key, keyState)
	key = append(key, stateLicense...)
	return binary.BigEndian.AppendUint64(key, uint64(number)) //nolint:gosec // never negative
}

func (r marketRecords) Head() (h market.Head, found bool, err error) {
	found, err = load(r.enc, r.txn, stateKeyOf(stateMarket, ""), &h)
	return h, found, err
}

func (r marketRecords) PutHead(h market.Head) error {
	return save(r.enc, r.txn, stateKeyOf(stateMarket, ""), &h)
}

func (r marketRecords) Holder(owner string) (h market.Holder, found bool, err error) {
	found, err = load(r.enc, r.txn, stateKeyOf(stateHolder, owner), &h)
	return h, found, err
}

func (r marketRecords) PutHolder(h market.Holder) error {
	return save(r.enc, r.txn, stateKeyOf(stateHolder, h.Owner), &h)
}

func (r marketRecords) DeleteHolder(owner string) error {
	r.txn.Delete(stateKeyOf(stateHolder, owner))
	return nil
}

func (r marketRecords) Holders(visit func(market.Holder) error) error {
	return visitAll(r, stateHolder, visit)
}

func (r marketRecords) License(number int64) (l market.License, found bool, err error) {
	found, err = load(r.enc, r.txn, licenseKey(number), &l)
	return l, found, err
}

func (r marketRecords) Licenses(visit func(market.License) error) error {
	return visitAll(r, stateLicense, visit)
}

func (r marketRecords) PutLicense(l market.License) error {
	return save(r.enc, r.txn, licenseKey(l.Number), &l)
}

func (r marketRecords) DeleteLicense(number int64) error {
	r.txn.Delete(licenseKey(number))
	return nil
}

// visitAll decodes and visits the records with a name, until visit returns an error.
func visitAll[T any](r marketRecords, name string, visit func(T) error) error {
	lower, upper := stateRange(name)
	return r.txn.Scan(r.base, lower, upper, func(key, value []byte) error {
		var item T
		if err := r.enc.dec.Unmarshal(value, &item); err != nil {
			return fmt.Errorf("decode state %q: %w", key, err)
		}
		return visit(item)
	})
}

// stateRange returns the range of the state records whose names begin with name.
func stateRange(name string) (lower, upper []byte) {
	lower = stateKeyOf(name, "")
	upper = stateKeyOf(name, "")
	upper[len(upper)-1]++
	return lower, upper
}
