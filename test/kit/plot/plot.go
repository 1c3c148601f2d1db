// Package plot draws the line charts of the documentation as SVG.
//
// It rounds to whole pixels, so that a test can compare an image with a golden file. It does no layout: the caller
// places the axes and the labels.
package plot

import (
	"fmt"
	"html"
	"math"
	"strings"
)

// The colors of curves and labels.
const (
	Ink   = "#22211e"
	Gray  = "#67645c"
	Green = "#2f7a55"
	Blue  = "#2b62a8"
	Red   = "#b3402a"

	paper = "#fbfaf7"
	grid  = "#e3e0d8"
)

// Anchor says which part of a text is at its position.
type Anchor string

// The anchors of SVG.
const (
	Start  Anchor = "start"
	Middle Anchor = "middle"
	End    Anchor = "end"
)

// Picture is an image that is being drawn. Positions are pixels from its top left corner.
type Picture struct{ svg strings.Builder }

// New returns an empty picture. The description is for screen readers.
func New(width, height int, description string) *Picture {
	p := &Picture{}
	p.linef(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" width="%[1]d" height="%[2]d"`, width, height)
	p.linef(` role="img" font-family="system-ui, sans-serif" font-size="13">`)
	p.linef(`<title>%s</title>`, html.EscapeString(description))
	p.linef(`<rect width="%d" height="%d" fill=%q/>`, width, height, paper)
	return p
}

func (p *Picture) linef(format string, args ...any) { fmt.Fprintf(&p.svg, format+"\n", args...) }

// Heading writes a bold text that starts at a position.
func (p *Picture) Heading(x, y int, text string) {
	p.linef(`<text x="%d" y="%d" font-weight="600" fill=%q>%s</text>`, x, y, Ink, html.EscapeString(text))
}

// Text writes a text whose baseline is at y.
func (p *Picture) Text(x, y int, anchor Anchor, color, text string) {
	p.linef(`<text x="%d" y="%d" text-anchor=%q fill=%q>%s</text>`, x, y, anchor, color, html.EscapeString(text))
}

// SVG returns the picture as the content of a file.
func (p *Picture) SVG() string { return p.svg.String() + "</svg>\n" }

// Axis maps values to pixels.
type Axis struct {
	Min, Max float64
	From, To int  // the pixels of Min and Max
	Log      bool // the scale is logarithmic, so all values must be positive
}

// Pixel returns the position of a value.
func (a Axis) Pixel(value float64) int {
	share := (value - a.Min) / (a.Max - a.Min)
	if a.Log {
		share = math.Log(value/a.Min) / math.Log(a.Max/a.Min)
	}
	return a.From + int(math.Round(share*float64(a.To-a.From)))
}

// Point is a pair of values, in the units of a chart's axes.
type Point struct{ X, Y float64 }

// Chart is an area of a picture with two axes. A picture may have several.
type Chart struct {
	*Picture

	X, Y Axis
}

// TickX draws a vertical grid line, with a label below it.
func (c Chart) TickX(value float64, label string) {
	x := c.X.Pixel(value)
	c.linef(`<path d="M%d %dV%d" stroke=%q/>`, x, c.Y.From, c.Y.To, grid)
	c.Text(x, c.Y.From+19, Middle, Ink, label)
}

// TickY draws a horizontal grid line, with a label on its left.
func (c Chart) TickY(value float64, label string) {
	y := c.Y.Pixel(value)
	c.linef(`<path d="M%d %dH%d" stroke=%q/>`, c.X.From, y, c.X.To, grid)
	c.Text(c.X.From-8, y+4, End, Ink, label)
}

// Line connects points with a solid line.
func (c Chart) Line(color string, points ...Point) { c.polyline(color, `stroke-width="2"`, points) }

// Dashes connects points with a dashed line.
func (c Chart) Dashes(color string, points ...Point) {
	c.polyline(color, `stroke-dasharray="5"`, points)
}

func (c Chart) polyline(color, style string, points []Point) {
	corners := make([]string, len(points))
	for i, p := range points {
		corners[i] = fmt.Sprintf("%d,%d", c.X.Pixel(p.X), c.Y.Pixel(p.Y))
	}
	c.linef(`<polyline points=%q fill="none" stroke=%q %s/>`, strings.Join(corners, " "), color, style)
}

// Dots marks each point.
func (c Chart) Dots(color string, points ...Point) {
	for _, p := range points {
		c.linef(`<circle cx="%d" cy="%d" r="3" fill=%q/>`, c.X.Pixel(p.X), c.Y.Pixel(p.Y), color)
	}
}
