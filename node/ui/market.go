package ui

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/ui/theme"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	marketRows  = 24 // in each table: the settlements of a day
	refusedRows = 5
	millionths  = 1e6
)

type marketPage struct {
	*wire.Market // nil if the region has none
	Licenses     *wire.Licenses
	Accounts     *wire.Holders
	Epochs       *wire.Epochs
	Denied       *wire.Entries // purchases that would have taken the seller below the floor
	Fault        string        // why they are not known
	Paged        bool          // a table does not show its first page
	Charts       []giniChart
	Zone         *time.Location
	Flags        string // options with which a command reaches this node

	unpaid []int64 // numbers of licenses
}

type giniChart struct {
	theme.Chart
	Title, Text string
}

// showMarket shows the region's licenses, holders and settlements, or that it has no market.
func (h *Handler) showMarket(req *request) (*content, error) {
	ctx := req.Context()
	region := h.cfg.Region
	values := req.URL.Query()

	// Anything but a number means the first page.
	from, _ := strconv.ParseInt(values.Get("from"), 10, 64)
	before, _ := strconv.ParseInt(values.Get("before"), 10, 64)
	page := &marketPage{Zone: req.now.Location(), Paged: from > 0 || before > 0 || values.Get("after") != ""}
	page.Flags = req.logFlags
	shown := &content{page: "market", title: "Market", data: page}

	var err error
	page.Market, err = region.Market(ctx)
	if errors.Is(err, wire.ErrNotFound) {
		page.Market = nil
		shown.isEmpty = true
		return shown, nil
	} else if err != nil {
		return nil, err
	}

	var errs [4]error
	var network *wire.Network
	page.Licenses, errs[0] = region.Licenses(ctx, max(0, from), marketRows)
	page.Accounts, errs[1] = region.Holders(ctx, values.Get("after"), marketRows)
	page.Epochs, errs[2] = region.Epochs(ctx, max(0, before), marketRows)
	network, errs[3] = region.Samples(ctx)
	if err := errors.Join(errs[:]...); err != nil {
		return nil, err
	}

	all, err := operate.ReadLicenses(ctx, region)
	if err == nil {
		page.unpaid, err = operate.UnpaidLicenses(ctx, region, all, req.now.UnixMilli())
	}
	if err != nil {
		return nil, err
	}

	// The rest of the page is shown even if this search fails.
	page.Denied, err = region.Entries(ctx, wire.EntryQuery{Gate: wire.GateFloor, Limit: refusedRows}, req.token)
	if err != nil {
		page.Fault = format.Capitalize(reasonOf(err))
	}

	var hour, settled []theme.Point
	for _, s := range network.Samples {
		if s.Gini != nil {
			hour = append(hour, theme.Point{X: float64(s.Time), Y: *s.Gini})
		}
	}

	for _, e := range slices.Backward(page.Epochs.Epochs) {
		settled = append(settled, giniPoint(e.Time.Time(), e.Gini))
	}

	page.addChart("Gini coefficient over the past hour", "Sampled every 10 seconds while this node is running.",
		"15:04:05", append(hour, giniPoint(req.now, page.Gini)))
	page.addChart("Gini coefficient by settlement", "After each settlement in the table below.", "Mon 15:04", settled)
	return shown, nil
}

func giniPoint(at time.Time, ppm int64) theme.Point {
	return theme.Point{X: float64(at.UnixMilli()), Y: float64(ppm) / millionths}
}

// addChart adds a chart of the Gini coefficient, if there are points. The form is that of the times on its axis.
func (p *marketPage) addChart(title, text, form string, points []theme.Point) {
	if len(points) == 0 {
		return
	}

	first := points[0]
	last := points[len(points)-1]
	limit := float64(p.GiniLimit) / millionths
	c := theme.Chart{
		Points: points,
		Area:   true,
		Height: 160,
		Max:    0.5,
		Limit:  &theme.Tick{At: limit},
		Label:  fmt.Sprintf("%s: from %.3f to %.3f, with a target of %v", title, first.Y, last.Y, limit),
	}
	if slices.ContainsFunc(points, func(point theme.Point) bool { return point.Y > c.Max }) {
		c.Max = 1
	}

	for i := range 6 {
		y := c.Max * float64(i) / 5
		c.YTicks = append(c.YTicks, theme.Tick{At: y, Text: fmt.Sprintf("%.1f", y)})
	}

	for _, x := range slices.Compact([]float64{first.X, (first.X + last.X) / 2, last.X}) {
		c.XTicks = append(c.XTicks, theme.Tick{At: x, Text: time.UnixMilli(int64(x)).In(p.Zone).Format(form)})
	}
	p.Charts = append(p.Charts, giniChart{c, title, text + " The dashed line is the target."})
}

// Credits formats an amount that somebody has set.
func (*marketPage) Credits(micro int64) string { return market.FormatCredits(micro) }

// Rounded formats an amount that tax has given more decimal places.
func (*marketPage) Rounded(micro int64) string { return market.FormatRounded(micro) }

// Expiry says until when a license is held.
func (p *marketPage) Expiry(license wire.License) string {
	switch {
	case slices.Contains(p.unpaid, license.Number):
		return "unpaid"
	case !time.Now().Before(license.Lapses.Time()):
		return "expired"
	}
	return p.When(license.Lapses)
}

// Share formats a coefficient in millionths.
func (*marketPage) Share(ppm int64) string { return fmt.Sprintf("%.3f", float64(ppm)/millionths) }

// Balances returns the micro-credits in all owners' accounts.
func (p *marketPage) Balances() int64 { return p.Supply - p.Treasury - p.Pot }

// HourlyTax returns the tax on a price for one hour.
func (*marketPage) HourlyTax(price int64) int64 { return price * market.TaxPercentPerHour / 100 }

// TaxDue returns the tax that the next step or settlement collects from a holder, if none of its licenses has lapsed.
func (p *marketPage) TaxDue(h wire.Holder) int64 {
	return int64(float64(p.HourlyTax(h.Declared)) * max(0, p.LogTime.Time().Sub(h.Taxed.Time()).Hours()))
}

// When formats a log time in the user's time zone.
func (p *marketPage) When(t interface{ Time() time.Time }) string {
	return t.Time().In(p.Zone).Format("Mon 15:04")
}
