package main

import (
	"fmt"
	"math"
	"strings"
)

// The area of the curves in the picture, in pixels, and the range of its logarithmic axis.
const (
	plotLeft      = 70.0
	plotRight     = 700.0
	plotTop       = 60.0
	plotBottom    = 350.0
	plotDecades   = 3
	plotMillisMin = 0.5
)

// curve shows how one system behaves as clients are added.
type curve struct {
	name, color string
	points      []point
}

type point struct {
	clients      int
	rate, millis float64
}

// curve returns the loads of a setup in which clients share SDKs and send single operations.
func (r *report) curve(name, color, system string, of setup) curve {
	line := curve{name: name, color: color}
	for _, c := range r.Loads {
		result := c.of(system)
		if c.Setup == of && c.PerRequest == 1 && !c.OwnSDKs && result.Rate > 0 {
			line.points = append(line.points, point{c.Clients, result.Rate, result.P50})
		}
	}
	return line
}

// plot draws the median latency against the rate, as SVG.
func (r *report) plot() string {
	curves := []curve{
		r.curve("etcd: puts", "#6b7280", "etcd", setupPlain),
		r.curve("bizra: transitions", "#15803d", "bizra", setupPlain),
		r.curve("bizra with default texts and the index", "#b45309", "bizra", setupDefaults),
	}

	fastest := 1.0
	for _, line := range curves {
		for _, p := range line.points {
			fastest = max(fastest, p.rate)
		}
	}

	const ticksMax = 8
	picture := &canvas{rateStep: 1000 * math.Ceil(fastest/1000/ticksMax)}
	picture.rateMax = picture.rateStep * math.Ceil(fastest/picture.rateStep)

	picture.linef(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 730 410" ` +
		`font-family="sans-serif" font-size="13">`)
	picture.linef(`<rect width="730" height="410" fill="#fff"/>`)
	picture.axes()
	for i, line := range curves {
		picture.curve(line, i)
	}
	picture.linef(`</svg>`)
	return picture.String()
}

// canvas is a picture that is being drawn.
type canvas struct {
	strings.Builder
	rateStep, rateMax float64
}

func (c *canvas) linef(format string, args ...any) { fmt.Fprintf(c, format+"\n", args...) }

func (c *canvas) x(rate float64) float64 { return plotLeft + (plotRight-plotLeft)*rate/c.rateMax }

func (*canvas) y(millis float64) float64 {
	return plotBottom - (plotBottom-plotTop)*math.Log10(millis/plotMillisMin)/plotDecades
}

func (c *canvas) text(x, y float64, anchor, color string, text any) {
	c.linef(`<text x="%.0f" y="%.0f" text-anchor="%s" fill="%s">%v</text>`, x, y, anchor, color, text)
}

func (c *canvas) axes() {
	const ink, grid = "#111827", "#e5e7eb"
	c.text(plotLeft, 22, "start", ink,
		"Median latency against rate. Lower and farther right is better. Numbers count the clients.")
	c.text((plotLeft+plotRight)/2, plotBottom+44, "middle", ink, "operations a second")

	for rate := 0.0; rate <= c.rateMax; rate += c.rateStep {
		c.linef(`<path d="M%.0f %.0fV%.0f" stroke="%s"/>`, c.x(rate), plotTop, plotBottom, grid)
		c.text(c.x(rate), plotBottom+20, "middle", ink, rate)
	}
	for _, millis := range []float64{1, 3, 10, 30, 100, 300} {
		c.linef(`<path d="M%.0f %.0fH%.0f" stroke="%s"/>`, plotLeft, c.y(millis), plotRight, grid)
		c.text(plotLeft-8, c.y(millis)+4, "end", ink, fmt.Sprint(millis, " ms"))
	}
}

// curve draws a curve, and its name at a position in the legend.
func (c *canvas) curve(line curve, position int) {
	c.text(plotLeft+150*float64(position), 46, "start", line.color, "● "+line.name)

	var corners []string
	for _, p := range line.points {
		x := c.x(p.rate)
		y := c.y(p.millis)
		corners = append(corners, fmt.Sprintf("%.0f,%.0f", x, y))
		c.linef(`<circle cx="%.0f" cy="%.0f" r="4" fill="%s"/>`, x, y, line.color)
		c.text(x-6, y-7, "end", line.color, p.clients)
	}
	c.linef(`<polyline points="%s" fill="none" stroke="%s" stroke-width="2"/>`, strings.Join(corners, " "), line.color)
}
