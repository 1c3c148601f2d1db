package ui

import (
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

const ownerRows = 24 // on one page

// Backend is a backend that this machine's gateway knows.
type Backend struct {
	Name, Tier      string
	Health, Problem string // up, down or not checked, and why it is down
}

type modelsPage struct {
	wire.Models
	*request
	Tiers         []*tier
	All           wire.ModelUse  // the sums of all tiers
	Differ        int            // audits with that verdict
	Spending      *wire.Spending // nil if the user may not read it
	Paged         bool           // Spending is not the first page
	Local         bool           // this machine has a gateway
	Closed        bool           // the user may not read the responses
	Fault, Broken string         // why the responses, and why this machine's backends are not known
}

type tier struct {
	Name, About string
	Sum         wire.ModelUse
	Rows        []backendRow
}

// backendRow is a model of a backend, or a backend that has not responded yet.
type backendRow struct {
	wire.ModelUse
	Here *Backend // nil unless this machine's gateway knows it
}

// showModels shows the use of models by tier, their audits, and what owners have spent. It leaves out the parts that
// the user may not read.
func (h *Handler) showModels(req *request) (_ *content, err error) {
	page := &modelsPage{
		request: req,
		Paged:   req.FormValue("after") != "",
		Local:   h.cfg.Backends != nil,
		Tiers: []*tier{
			{Name: "edge", About: "the agent’s own machine"},
			{Name: "local", About: "the team’s server"},
			{Name: "pool", About: "a provider or another node"},
		},
	}

	page.Spending, err = h.cfg.Region.WithToken(req.token).Spending(req.Context(), "", req.FormValue("after"),
		ownerRows)
	if isAccessDenied(err) {
		page.Spending = nil
	} else if err != nil {
		return nil, err
	}

	recorded, err := h.cfg.Region.Calls(req.token).Models(req.Context())
	switch {
	case isAccessDenied(err):
		page.Closed = true
	case err != nil:
		page.Fault = format.Capitalize(reasonOf(err))
	default:
		page.Models = *recorded
	}

	var here []Backend
	if h.cfg.Backends != nil {
		if here, err = h.cfg.Backends(req.Context()); err != nil {
			page.Broken = format.Capitalize(err.Error())
		}
	}

	for _, t := range page.Tiers {
		t.addRows(page.Used, here)
		addUse(&page.All, &t.Sum)
	}

	for i := range page.Audits {
		if page.Audits[i].Verdict == "differs" {
			page.Differ++
		}
	}

	isEmpty := !page.Closed && page.Fault == "" && page.All.Responses == 0
	return &content{page: "models", title: "Models", data: page, isEmpty: isEmpty}, nil
}

// isAccessDenied reports whether a node refused a request because of who sent it.
func isAccessDenied(err error) bool {
	refusal, ok := errors.AsType[*wire.Problem](err)
	return ok && (refusal.Status == http.StatusUnauthorized || refusal.Status == http.StatusForbidden)
}

// addRows adds the tier's models that have responded, and then its other backends.
func (t *tier) addRows(used []wire.ModelUse, here []Backend) {
	for i := range used {
		if used[i].Tier == t.Name {
			t.Rows = append(t.Rows, backendRow{ModelUse: used[i]})
			addUse(&t.Sum, &used[i])
		}
	}
	for _, b := range here {
		if b.Tier != t.Name {
			continue
		}
		if !slices.ContainsFunc(t.Rows, func(r backendRow) bool { return r.Backend == b.Name }) {
			t.Rows = append(t.Rows, backendRow{ModelUse: wire.ModelUse{Backend: b.Name}})
		}

		for i := range t.Rows {
			if t.Rows[i].Backend == b.Name {
				t.Rows[i].Here = &b
			}
		}
	}
}

func addUse(sum, u *wire.ModelUse) {
	sum.Responses += u.Responses
	sum.Failed += u.Failed
	sum.Unpriced += u.Unpriced
	sum.Tokens += u.Tokens
	sum.Cost += u.Cost
}

// Dollars formats millionths of a dollar. It rounds up, so that no cost looks like none.
func (*modelsPage) Dollars(micro int64) string {
	const cent = 10_000
	if micro > 0 && micro <= cent-100 {
		return fmt.Sprintf("$0.%04d", (micro+99)/100)
	}
	cents := (micro + cent - 1) / cent
	return fmt.Sprintf("$%s.%02d", formatNumber(cents/100), cents%100)
}

// Millis formats the time of a response.
func (*modelsPage) Millis(n int64) string { return formatShortDuration(n) }

// Today returns what an owner has spent in the current day of UTC.
func (p *modelsPage) Today(o wire.OwnerSpending) budget.Amount {
	if len(o.Days) == 0 || p.now.Sub(o.Days[0].Day.Time()) >= oneDay {
		return budget.Amount{}
	}
	return o.Days[0].Spent
}

// Month returns what an owner has spent in the last 31 days.
func (p *modelsPage) Month(o wire.OwnerSpending) (sum budget.Amount) {
	for _, d := range o.Days {
		if p.now.Sub(d.Day.Time()) < 31*oneDay {
			sum = sum.Plus(d.Spent)
		}
	}
	return sum
}

// When formats the time of an audit.
func (p *modelsPage) When(a wire.ModelAudit) string { return p.formatTime(a.Time.String()) }
