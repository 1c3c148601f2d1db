package report

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"html/template"
	"image/color"
	"math"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/text"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

// Colours of the plots and legends.
const (
	quietHex   = "#7b8794"
	gridHex    = "#e4e7eb"
	measureHex = "#2563eb"
	limitHex   = "#9aa5b1"
	goodHex    = "#0f9d76"
	warmHex    = "#d97706"
	badHex     = "#d64545"
)

// Sizes of the plots, in points.
const (
	plotWidth  = 720
	plotHeight = 300
	lineWidth  = 2
	fontSize   = 11
	edge       = 10 // space for half a label
)

func hex(s string) color.NRGBA {
	var c color.NRGBA
	c.A = 255
	_, _ = fmt.Sscanf(s, "#%02x%02x%02x", &c.R, &c.G, &c.B) // only constants are parsed
	return c
}

func faint(s string, alpha uint8) color.NRGBA {
	c := hex(s)
	c.A = alpha
	return c
}

// chart is a plot in the page's style. After an error, its methods do nothing and svg returns the error.
type chart struct {
	*plot.Plot
	err error
}

func newChart(x, y string) *chart {
	c := &chart{Plot: plot.New()}
	c.BackgroundColor = color.Transparent
	c.X.Label.Text, c.Y.Label.Text = x, y
	for _, a := range []*plot.Axis{&c.X, &c.Y} {
		a.LineStyle.Color, a.Tick.LineStyle.Color = hex(gridHex), hex(gridHex)
		a.Label.TextStyle.Font, a.Label.TextStyle.Color = sans(fontSize), hex(quietHex)
		a.Tick.Label.Font, a.Tick.Label.Color = sans(fontSize), hex(quietHex)
		a.Tick.Length = 3
	}
	grid := plotter.NewGrid()
	grid.Vertical.Color, grid.Horizontal.Color = hex(gridHex), hex(gridHex)
	c.Add(grid)
	return c
}

func sans(size vg.Length) font.Font {
	return font.Font{Typeface: "Liberation", Variant: "Sans", Size: size}
}

// svg renders the chart for inclusion in a page.
func (c *chart) svg(width, height vg.Length) (template.HTML, error) {
	out := vgsvg.New(width, height)
	c.Draw(draw.Crop(draw.New(out), 0, -edge, 0, -edge/2))
	var b bytes.Buffer
	if _, err := out.WriteTo(&b); err != nil || c.err != nil {
		return "", fmt.Errorf("report: draw: %w", errors.Join(c.err, err))
	}
	text := b.Bytes()
	if i := bytes.Index(text, []byte("<svg")); i > 0 {
		text = text[i:] // without the XML declaration
	}
	return template.HTML(text), nil //nolint:gosec // the plotting library escapes names
}

// addStyled adds something to a chart, unless it could not be made.
func addStyled[P plot.Plotter](c *chart, p P, err error, style func(P)) {
	if c.err = errors.Join(c.err, err); c.err == nil {
		style(p)
		c.Add(p)
	}
}

func (c *chart) line(points plotter.XYs, hexColour string, dashes ...vg.Length) {
	if len(points) > 0 {
		l, err := plotter.NewLine(points)
		addStyled(c, l, err, func(l *plotter.Line) { l.Color, l.Width, l.Dashes = hex(hexColour), lineWidth, dashes })
	}
}

func (c *chart) dots(points plotter.XYs) {
	if len(points) > 0 {
		s, err := plotter.NewScatter(points)
		addStyled(c, s, err, func(s *plotter.Scatter) {
			s.GlyphStyle = draw.GlyphStyle{Color: hex(measureHex), Radius: 3.5, Shape: draw.CircleGlyph{}}
		})
	}
}

// area fills the area inside points.
func (c *chart) area(points plotter.XYs, colour color.Color) {
	a, err := plotter.NewPolygon(points)
	addStyled(c, a, err, func(a *plotter.Polygon) { a.Color, a.Width = colour, 0 })
}

// name writes a text to the right of a point.
func (c *chart) name(at plotter.XY, text string) {
	l, err := plotter.NewLabels(plotter.XYLabels{XYs: plotter.XYs{at}, Labels: []string{text}})
	addStyled(c, l, err, func(l *plotter.Labels) {
		l.TextStyle[0].Font, l.TextStyle[0].Color = sans(fontSize-1), hex(quietHex)
		l.Offset.X = 4
	})
}

// percentTicks marks an axis from 0 to 100 %.
type percentTicks struct{}

func (percentTicks) Ticks(float64, float64) (ticks []plot.Tick) {
	for v := 0.0; v <= 100; v += 20 {
		ticks = append(ticks, plot.Tick{Value: v, Label: fmt.Sprintf("%.0f %%", v)})
	}
	return ticks
}

// wholeTicks marks an axis with a few round numbers.
type wholeTicks struct{}

func (wholeTicks) Ticks(least, most float64) (ticks []plot.Tick) {
	step := math.Pow(10, math.Floor(math.Log10(max(1e-9, most-least))))
	for _, finer := range []float64{1, 2, 5, 10} {
		if (most-least)/(step/finer) >= 4 {
			step /= finer
			break
		}
	}
	for v := math.Ceil(least/step) * step; v <= most+step/1000; v += step {
		ticks = append(ticks, plot.Tick{Value: v, Label: fmt.Sprintf("%g", math.Round(v*1000)/1000)})
	}
	return ticks
}

// spreadPlot shows the share of nodes that have a certificate over time, and the limit.
func (r *Report) spreadPlot() (template.HTML, error) {
	p := newChart("milliseconds after a certificate was published", "")
	p.Y.Min, p.Y.Max, p.Y.Tick.Marker, p.X.Min, p.X.Tick.Marker = 0, 100, percentTicks{}, 0, wholeTicks{}
	p.line(steps(r.Spread.Limit), limitHex)
	p.line(steps(r.Spread.Curve), measureHex)
	p.X.Min = 0
	return p.svg(plotWidth, plotHeight)
}

// steps turns points into a staircase.
func steps(points []Point) (xys plotter.XYs) {
	part := 0.0
	for _, pt := range points {
		xys = append(xys, plotter.XY{X: pt.MS, Y: 100 * part}, plotter.XY{X: pt.MS, Y: 100 * pt.Part})
		part = pt.Part
	}
	return xys
}

// certificatePlot shows the time of certificates by cloud region, lowest limit first.
func (r *Report) certificatePlot() (template.HTML, error) {
	list := r.certified()
	p := newChart("", "milliseconds from a seal to its certificate")
	p.Y.Min, p.Y.Tick.Marker = 0, wholeTicks{}
	var took, floor, bound plotter.XYs
	var names []plot.Tick
	for i, x := range list {
		names = append(names, plot.Tick{Value: float64(i), Label: cmp.Or(x.Place, x.Name)})
		took = append(took, plotter.XY{X: float64(i), Y: x.MedianMS})
		floor = append(floor, plotter.XY{X: float64(i), Y: x.LimitMS})
		bound = append(bound, plotter.XY{X: float64(i), Y: certificateMost * x.LimitMS})
	}
	p.X.Tick.Marker, p.X.Min, p.X.Max = plot.ConstantTicks(names), -0.5, float64(len(list))-0.5
	p.X.Tick.Label.Rotation, p.X.Tick.Label.XAlign, p.X.Tick.Label.YAlign = math.Pi/2, text.XRight, text.YCenter
	p.X.Tick.Label.Font.Size = vg.Length(max(4, min(fontSize, 0.8*plotWidth/float64(max(1, len(list))))))
	p.line(floor, limitHex)
	p.line(bound, warmHex, 4, 3)
	p.dots(took)
	p.Y.Min = 0
	return p.svg(plotWidth, plotHeight+60)
}

// timelinePlot shows submitted, committed and attested proofs over time, and the faults.
func (r *Report) timelinePlot() (template.HTML, error) {
	p := newChart("seconds of virtual time since the workload began", "proofs")
	p.X.Tick.Marker, p.Y.Tick.Marker = wholeTicks{}, wholeTicks{}
	var submitted, committed, attested plotter.XYs
	top := 1.0
	for _, m := range r.Timeline {
		submitted = append(submitted, plotter.XY{X: m.At, Y: float64(m.Submitted)})
		committed = append(committed, plotter.XY{X: m.At, Y: float64(m.Committed)})
		attested = append(attested, plotter.XY{X: m.At, Y: float64(m.Attested)})
		top = max(top, float64(m.Submitted))
	}
	for i, f := range r.Faults {
		until := max(f.Until, f.From)
		p.area(plotter.XYs{{X: f.From, Y: 0}, {X: until, Y: 0}, {X: until, Y: top}, {X: f.From, Y: top}}, faint(badHex, 26))
		p.name(plotter.XY{X: f.From, Y: top * (1 - 0.06*float64(i%10+1))}, f.Name)
	}
	p.line(submitted, limitHex)
	p.line(committed, measureHex)
	p.line(attested, goodHex)
	return p.svg(plotWidth, plotHeight)
}

func (r *Report) nodesPlot() (template.HTML, error) {
	p := newChart("", "running nodes")
	var up plotter.XYs
	for _, m := range r.Timeline {
		up = append(up, plotter.XY{X: m.At, Y: float64(m.NodesUp)})
	}
	p.line(up, measureHex)
	p.X.Tick.Marker, p.Y.Tick.Marker = wholeTicks{}, wholeTicks{}
	p.Y.Min = 0
	p.Y.Max = float64(r.Nodes) * 1.05
	return p.svg(plotWidth, plotHeight/2)
}
