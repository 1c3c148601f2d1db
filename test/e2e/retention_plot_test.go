package e2e

import (
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"testing"

	"github.com/bizra/bizra/test/kit/plot"
)

// The area of one panel's curve, and the distance between panels, in pixels.
const (
	panelWidth, panelHeight = 310, 140
	panelStepX, panelStepY  = 390, 215
)

// panel is one figure, for each day.
type panel struct {
	title  string
	values []float64
}

// reportPeriods compares the last period with the second, and writes the plot.
func reportPeriods(b *testing.B, days []dayMetrics) {
	b.Helper()
	panels := []panel{
		{title: "Voter disk usage (MiB)"},
		{title: "Voter memory (MiB)"},
		{title: "Voter startup time (seconds)"},
		{title: "New read replica sync time (seconds)"},
	}
	for _, day := range days {
		for i, value := range []float64{day.diskMiB, day.memoryMiB, day.startSeconds, day.readySeconds} {
			panels[i].values = append(panels[i].values, value)
		}
	}

	picture := plot.New(790, 450,
		"Daily disk usage, memory, startup time and read replica sync time over five retention periods")
	picture.Text(395, 440, plot.Middle, plot.Ink, "Days (vertical lines mark the end of each retention period)")

	for i, p := range panels {
		second := p.values[2*periodDays-1]
		last := p.values[len(days)-1]
		b.Logf("%s: %.3g after the second period, %.3g after the last: %+.0f %%; aim met: %v",
			p.title, second, last, 100*(last/second-1), last <= periodGrowthOK*second)

		p.draw(picture, 60+i%2*panelStepX, 45+i/2*panelStepY)
	}

	if path := os.Getenv("BIZRA_PLOT"); path != "" {
		if err := os.WriteFile(path, []byte(picture.SVG()), 0o600); err != nil {
			b.Fatal(err)
		}
	}
}

func (p panel) draw(picture *plot.Picture, left, top int) {
	highest := slices.Max(p.values)
	unit := math.Pow(10, math.Floor(math.Log10(highest)))
	chart := plot.Chart{
		Picture: picture,
		X:       plot.Axis{Max: float64(len(p.values)), From: left, To: left + panelWidth},
		Y:       plot.Axis{Max: unit * math.Ceil(highest/unit), From: top + panelHeight, To: top},
	}

	chart.Heading(left, top-14, p.title)
	for _, value := range []float64{0, chart.Y.Max / 2, chart.Y.Max} {
		chart.TickY(value, fmt.Sprintf("%.4g", value))
	}
	for day := 0; day <= len(p.values); day += periodDays {
		chart.TickX(float64(day), strconv.Itoa(day))
	}

	points := make([]plot.Point, len(p.values))
	for i, value := range p.values {
		points[i] = plot.Point{X: float64(i + 1), Y: value}
	}
	chart.Line(plot.Green, points...)
}
