package computemarket

import (
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/governance/market"
)

// records stores the market's records as state records, so that the state commitment covers them.
type records struct{ tx *kv.Tx }

func recordsOf(ex *module.Exec) records { return records{ex.Tx} }

func (r records) Head() (h market.Head, found bool, err error) {
	found, err = kv.Load(r.tx, stateMarket.Key(""), &h)
	return h, found, err
}

func (r records) PutHead(h market.Head) error {
	return kv.Save(r.tx, stateMarket.Key(""), &h)
}

func (r records) Holder(owner string) (h market.Holder, found bool, err error) {
	found, err = kv.Load(r.tx, stateHolder.Key(owner), &h)
	return h, found, err
}

func (r records) PutHolder(h market.Holder) error {
	return kv.Save(r.tx, stateHolder.Key(h.Owner), &h)
}

func (r records) DeleteHolder(owner string) error {
	r.tx.Delete(stateHolder.Key(owner))
	return nil
}

func (r records) Holders(visit func(market.Holder) error) error {
	return kv.Each(r.tx, stateHolder, visit)
}

func (r records) License(number int64) (l market.License, found bool, err error) {
	found, err = kv.Load(r.tx, stateLicense.Indexed(number), &l)
	return l, found, err
}

func (r records) Licenses(visit func(market.License) error) error {
	return kv.Each(r.tx, stateLicense, visit)
}

func (r records) PutLicense(l market.License) error {
	return kv.Save(r.tx, stateLicense.Indexed(l.Number), &l)
}

func (r records) DeleteLicense(number int64) error {
	r.tx.Delete(stateLicense.Indexed(number))
	return nil
}
