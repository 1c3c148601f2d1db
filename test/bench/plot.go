package main

import (
	"fmt"
	"math"
	"strconv"

	"github.com/bizra/bizra/test/kit/plot"
)

// curve shows how one system behaves as clients are added.
type curve struct {
	name, color string
	points      []plot.Point // operations per second, and milliseconds
	clients     []int        // at each point
}

// curve returns the loads of a setup in which clients share SDKs and send single operations.
func (r *report) curve(name, color, system string, of setup) curve {
	line := curve{name: name, color: color}
	for _, c := range r.Loads {
		result := c.of(system)
		if c.Setup == of && c.PerRequest == 1 && !c.OwnSDKs && result.Rate > 0 {
			line.points = append(line.points, plot.Point{X: result.Rate, Y: result.P50})
			line.clients = append(line.clients, c.Clients)
		}
	}
	return line
}

// plot draws the median latency against the rate, as SVG.
func (r *report) plot() string {
	curves := []curve{
		r.curve("etcd: puts", plot.Gray, "etcd", setupPlain),
		r.curve("bizra: transitions", plot.Green, "bizra", setupPlain),
		r.curve("bizra with attachments and the index", plot.Blue, "bizra", setupDefaults),
	}

	fastest := 1.0
	for _, line := range curves {
		for _, p := range line.points {
			fastest = max(fastest, p.X)
		}
	}

	chart := latencyChart(fastest)
	for i, line := range curves {
		line.draw(chart, i)
	}
	return chart.SVG()
}

// latencyChart returns an empty chart with room for the fastest rate.
func latencyChart(fastest float64) plot.Chart {
	const ticksMax = 8
	rateStep := 1000 * math.Ceil(fastest/1000/ticksMax)
	chart := plot.Chart{
		Picture: plot.New(730, 410, "Median latency against rate for bizra and etcd"),
		X:       plot.Axis{Max: rateStep * math.Ceil(fastest/rateStep), From: 70, To: 700},
		Y:       plot.Axis{Min: 0.5, Max: 500, From: 350, To: 60, Log: true},
	}

	chart.Text(chart.X.From, 22, plot.Start, plot.Ink,
		"Median latency against rate. Lower and farther right is better. Numbers count the clients.")
	chart.Text((chart.X.From+chart.X.To)/2, chart.Y.From+44, plot.Middle, plot.Ink, "operations per second")

	for rate := 0.0; rate <= chart.X.Max; rate += rateStep {
		chart.TickX(rate, fmt.Sprint(rate))
	}
	for _, millis := range []float64{1, 3, 10, 30, 100, 300} {
		chart.TickY(millis, fmt.Sprint(millis, " ms"))
	}
	return chart
}

// draw draws the curve, and its name at a position in the legend.
func (c curve) draw(chart plot.Chart, position int) {
	chart.Text(chart.X.From+150*position, 46, plot.Start, c.color, "● "+c.name)
	chart.Line(c.color, c.points...)
	chart.Dots(c.color, c.points...)

	for i, p := range c.points {
		chart.Text(chart.X.Pixel(p.X)-6, chart.Y.Pixel(p.Y)-7, plot.End, c.color, strconv.Itoa(c.clients[i]))
	}
}
