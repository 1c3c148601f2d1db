package api

import (
	"errors"
	"net/http"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/computemarket"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// ppmPerPercent is the number of millionths in a percent.
const ppmPerPercent = 10_000

// getMarket handles GET /v1/market. It returns the state of the market, without the resources that have neither
// capacity nor issued units.
func getMarket(v view, _ args) (*wire.Market, error) {
	status, err := v.Market()
	if errors.Is(err, fsm.ErrNotFound) {
		return nil, failf(http.StatusNotFound,
			"This region has no market because its federation document does not define one.")
	}
	if err != nil {
		return nil, err
	}

	h := &status.Head
	shown := &wire.Market{
		Region:    v.Region(),
		Supply:    h.Supply,
		Treasury:  h.Treasury,
		Pot:       h.Pot,
		Holders:   h.Holders,
		Declared:  h.Declared,
		Gini:      int64(status.Gini),
		GiniLimit: market.GiniLimitPercent * ppmPerPercent,
		GiniAlert: market.GiniAlertPercent * ppmPerPercent,
		Epoch:     h.Epoch,
		NextEpoch: outcome.Time(h.StartMillis + (h.Epoch+1)*market.EpochMillis),
		Resources: []wire.MarketResource{},
		LogTime:   outcome.Time(v.LogTimeMillis()),
	}

	for _, r := range market.ResourcesByName() {
		if status.Rules.Capacity[r] == 0 && h.Issued[r] == 0 {
			continue
		}
		shown.Resources = append(shown.Resources, wire.MarketResource{
			Resource: r.String(),
			Capacity: status.Rules.Capacity[r],
			Issued:   h.Issued[r],
			Price:    status.Rules.UnitPrice[r],
			Gini:     int64(status.Resources[r].Gini),
		})
	}

	return shown, nil
}

func toWireHolder(h *market.Holder, status *computemarket.Status) wire.Holder {
	shown := wire.Holder{
		Owner:    h.Owner,
		Balance:  h.Balance,
		Declared: h.Value,
		Taxed:    outcome.Time(h.TaxedMillis),
		Licenses: append([]int64{}, h.Licenses...),
		Holdings: []wire.Holding{},
	}

	for _, r := range market.ResourcesByName() {
		if h.Units[r] == 0 && h.Recalled[r] == 0 {
			continue
		}
		shown.Holdings = append(shown.Holdings, wire.Holding{
			Resource: r.String(),
			Units:    h.Units[r],
			Floor:    status.Resources[r].Shares.For(h.Units[r]).Floor(),
			Recalled: h.Recalled[r],
		})
	}
	return shown
}

func getHolder(v view, a args) (*wire.Holder, error) {
	h, err := v.Trading().Holder(a[idParam])
	if err != nil {
		return nil, err
	}

	status, err := v.Market()
	if err != nil {
		return nil, err
	}
	return new(toWireHolder(h, status)), nil
}

func listHolders(v view, a args) (page wire.Holders, err error) {
	list, err := v.Trading().Holders(a[afterParam], a.limit()+1)
	if err != nil {
		return page, err
	}

	// A region without a market has no holders, and lists none.
	status, err := v.Market()
	if err != nil && len(list) > 0 {
		return page, err
	}

	convert := func(h *market.Holder) wire.Holder { return toWireHolder(h, status) }
	page.Holders, page.Next = paginate(list, a, convert, func(last, _ *market.Holder) string { return last.Owner })
	return page, nil
}

func toWireLicense(l *market.License) wire.License {
	return wire.License{
		Number:   l.Number,
		Owner:    l.Owner,
		Resource: l.Resource.String(),
		Quantity: l.Quantity,
		Price:    l.Price,
		Issued:   outcome.Time(l.IssuedMillis),
		Declared: outcome.Time(l.DeclaredMillis),
		Lapses:   outcome.Time(l.LapsesMillis()),
	}
}

func getLicense(v view, a args) (*wire.License, error) {
	l, err := v.Trading().License(a.number(idParam, 0))
	if err != nil {
		return nil, err
	}
	return new(toWireLicense(l)), nil
}

func listLicenses(v view, a args) (page wire.Licenses, err error) {
	list, err := v.Trading().Licenses(a.number(fromParam, 0), a.limit()+1)
	page.Licenses, page.Next = paginate(list, a, toWireLicense, func(_, first *market.License) *int64 {
		return &first.Number
	})
	return page, err
}

func listEpochs(v view, a args) (page wire.Epochs, err error) {
	list, err := v.Epochs(a.number(beforeParam, numberMax), a.limit()+1)
	page.Epochs, page.Next = paginate(list, a, identity, func(last, _ *outcome.Epoch) *int64 { return &last.Number })
	return page, err
}
