package fsm

import (
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/governance/market"
)

// marketRecords stores the market's records as state records, so that the state commitment covers them.
type marketRecords struct {
	txn *kv.Tx
}

func (m *Machine) marketRecords() marketRecords { return marketRecords{m.scratch} }

func licenseKey(number int64) []byte { return stateLicense.Indexed(number) }

func (r marketRecords) Head() (h market.Head, found bool, err error) {
	found, err = kv.Load(r.txn, stateMarket.Key(""), &h)
	return h, found, err
}

func (r marketRecords) PutHead(h market.Head) error {
	return kv.Save(r.txn, stateMarket.Key(""), &h)
}

func (r marketRecords) Holder(owner string) (h market.Holder, found bool, err error) {
	found, err = kv.Load(r.txn, stateHolder.Key(owner), &h)
	return h, found, err
}

func (r marketRecords) PutHolder(h market.Holder) error {
	return kv.Save(r.txn, stateHolder.Key(h.Owner), &h)
}

func (r marketRecords) DeleteHolder(owner string) error {
	r.txn.Delete(stateHolder.Key(owner))
	return nil
}

func (r marketRecords) Holders(visit func(market.Holder) error) error {
	return kv.Each(r.txn, stateHolder, visit)
}

func (r marketRecords) License(number int64) (l market.License, found bool, err error) {
	found, err = kv.Load(r.txn, licenseKey(number), &l)
	return l, found, err
}

func (r marketRecords) Licenses(visit func(market.License) error) error {
	return kv.Each(r.txn, stateLicense, visit)
}

func (r marketRecords) PutLicense(l market.License) error {
	return kv.Save(r.txn, licenseKey(l.Number), &l)
}

func (r marketRecords) DeleteLicense(number int64) error {
	r.txn.Delete(licenseKey(number))
	return nil
}
