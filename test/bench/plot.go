package main

import (
	"fmt"
	"math"
	"strconv"

	"github.com/bizra/bizra/test/kit/plot"
)

// curve shows how one system behaves as clients are added. The X of each point is operations per second.
type curve struct {
	name, color string
	clients     []int        // at each point
	latency     []plot.Point // the median, in milliseconds
	busiest     []plot.Point // the busiest server's CPU time per operation, in microseconds
}

// curve returns the loads of a setup in which clients share SDKs and send single operations.
func (r *report) curve(name, color, system string, of setup) curve {
	line := curve{name: name, color: color}
	for _, c := range r.Loads {
		result := c.of(system)
		if c.Setup == of && c.PerRequest == 1 && !c.OwnSDKs && result.Rate > 0 {
			line.clients = append(line.clients, c.Clients)
			line.latency = append(line.latency, plot.Point{X: result.Rate, Y: result.P50})
			line.busiest = append(line.busiest, plot.Point{X: result.Rate, Y: result.BusiestMicros})
		}
	}
	return line
}

// plot draws the median latency and the busiest server's CPU time against the rate, as SVG.
func (r *report) plot() string {
	curves := []curve{
		r.curve("etcd: puts", plot.Gray, "etcd", setupPlain),
		r.curve("bizra: transitions", plot.Green, "bizra", setupPlain),
		r.curve("bizra with attachments and the index", plot.Blue, "bizra", setupDefaults),
	}

	fastest := 1.0
	for _, line := range curves {
		for _, p := range line.latency {
			fastest = max(fastest, p.X)
		}
	}

	picture := plot.New(730, 720, "Median latency and the busiest server's CPU time against rate for bizra and etcd")

	latency := drawRateChart(picture, fastest, plot.Axis{Min: 0.5, Max: 500, From: 350, To: 60, Log: true})
	latency.Text(latency.X.From, 22, plot.Start, plot.Ink,
		"Median latency against rate. Lower and farther right is better. Numbers count the clients.")
	for _, millis := range []float64{1, 3, 10, 30, 100, 300} {
		latency.TickY(millis, fmt.Sprint(millis, " ms"))
	}

	busiest := drawRateChart(picture, fastest, plot.Axis{Min: 50, Max: 10_000, From: 660, To: 450, Log: true})
	busiest.Text(busiest.X.From, 432, plot.Start, plot.Ink,
		"The busiest server's CPU time per operation, for the same points.")
	for _, micros := range []float64{100, 300, 1000, 3000} {
		busiest.TickY(micros, fmt.Sprint(micros, " µs"))
	}

	for i, line := range curves {
		picture.Text(latency.X.From+150*i, 46, plot.Start, line.color, "● "+line.name)
		line.draw(latency, busiest)
	}
	return picture.SVG()
}

// drawRateChart adds an empty chart to a picture. Its X axis has room for the fastest rate.
func drawRateChart(picture *plot.Picture, fastest float64, y plot.Axis) plot.Chart {
	const ticksMax = 8
	rateStep := 1000 * math.Ceil(fastest/1000/ticksMax)
	chart := plot.Chart{
		Picture: picture,
		X:       plot.Axis{Max: rateStep * math.Ceil(fastest/rateStep), From: 70, To: 700},
		Y:       y,
	}

	chart.Text((chart.X.From+chart.X.To)/2, chart.Y.From+44, plot.Middle, plot.Ink, "operations per second")
	for rate := 0.0; rate <= chart.X.Max; rate += rateStep {
		chart.TickX(rate, fmt.Sprint(rate))
	}
	return chart
}

// draw draws the curve in both charts. Only the first has labels, because the curves of the second lie close together.
func (c curve) draw(latency, busiest plot.Chart) {
	latency.Line(c.color, c.latency...)
	latency.Dots(c.color, c.latency...)
	for i, p := range c.latency {
		latency.Text(latency.X.Pixel(p.X)-6, latency.Y.Pixel(p.Y)-7, plot.End, c.color, strconv.Itoa(c.clients[i]))
	}

	busiest.Line(c.color, c.busiest...)
	busiest.Dots(c.color, c.busiest...)
}
