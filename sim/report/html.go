package report

import (
	"cmp"
	_ "embed"
	"fmt"
	"html/template"
	"io"
	"slices"
	"strings"

	"golang.org/x/text/language"
	"golang.org/x/text/message"
)

//go:embed page.html
var page string

// HTML writes the report with plots as a single page that loads nothing else.
func (r *Report) HTML(w io.Writer) error {
	p := message.NewPrinter(language.English)
	t, err := template.New("report").Funcs(template.FuncMap{
		"count":    func(n any) string { return p.Sprintf("%d", n) },
		"ms":       func(v float64) string { return (&table{p: p}).ms(v) },
		"size":     size,
		"duration": duration,
		"percent":  percent,
		"ratio":    func(v float64) string { return fmt.Sprintf("%.2f", v) },
		"rate":     func(v float64) string { return p.Sprintf("%.2f", v) },
		"bytes":    func(v float64) string { return size(int64(v)) },
		"whole":    func(v float64) string { return p.Sprintf("%.0f", v) },
	}).Parse(page)
	if err != nil {
		return fmt.Errorf("report: page: %w", err)
	}
	d, err := r.drawn()
	if err != nil {
		return err
	}
	if err := t.Execute(w, d); err != nil {
		return fmt.Errorf("report: write page: %w", err)
	}
	return nil
}

// drawn is a report with its plots, for the template.
type drawn struct {
	*Report
	Colours map[string]string
	Checks  int // of all promises

	FateText, GiniText string

	SpreadPlot, CertificatePlot, TimelinePlot, NodesPlot template.HTML
	CostPlots                                            []CostPlot
}

func (r *Report) drawn() (*drawn, error) {
	d := &drawn{Report: r, Colours: map[string]string{"measure": measureHex, "limit": limitHex, "good": goodHex, "warm": warmHex, "bad": badHex}}
	d.FateText, d.GiniText = r.fatePassRate(), r.gini()
	for _, i := range r.Invariants {
		d.Checks += i.Checks
	}
	var err error
	draw := func(wanted bool, plot func() (template.HTML, error)) (svg template.HTML) {
		if wanted && err == nil {
			svg, err = plot()
		}
		return svg
	}
	d.SpreadPlot = draw(len(r.Spread.Curve) > 1, r.spreadPlot)
	d.CertificatePlot = draw(len(r.certified()) > 0, r.certificatePlot)
	d.TimelinePlot = draw(len(r.Timeline) > 1, r.timelinePlot)
	d.NodesPlot = draw(r.wentDown(), r.nodesPlot)
	if r.Cost != nil && err == nil {
		d.CostPlots, err = r.Cost.plots()
	}
	return d, err
}

// wentDown reports whether a node was ever down.
func (r *Report) wentDown() bool {
	return slices.ContainsFunc(r.Timeline, func(m Moment) bool { return m.NodesUp != r.Nodes }) && len(r.Timeline) > 1
}

// certified returns the regions with certificates, lowest limit first.
func (r *Report) certified() []Region {
	list := slices.DeleteFunc(slices.Clone(r.ByRegion), func(x Region) bool { return x.Certificates == 0 || x.MedianMS == 0 })
	slices.SortFunc(list, func(a, b Region) int {
		return cmp.Or(cmp.Compare(a.LimitMS, b.LimitMS), strings.Compare(a.Name, b.Name))
	})
	return list
}
