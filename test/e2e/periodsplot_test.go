package e2e

import (
	"bytes"
	"fmt"
	"math"
	"os"
	"slices"
	"testing"
)

// The area of one panel's curve, and the distance between panels, in pixels.
const (
	panelWidth, panelHeight = 310, 140
	panelStepX, panelStepY  = 390, 215
)

const periodsPlotHead = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 790 450" width="790" height="450"
 role="img" font-family="system-ui, sans-serif" font-size="13" fill="#22211e">
<title>Disk, memory, start time and a new member's time to ready, on each day of five retention periods</title>
<rect width="790" height="450" fill="#fbfaf7"/>
<text x="395" y="440" text-anchor="middle">Days. Each vertical line ends a retention period.</text>
`

// panel is one figure, for each day.
type panel struct {
	title  string
	values []float64
}

// reportPeriods compares the last period with the second, and writes the plot.
func reportPeriods(b *testing.B, days []dayFigures) {
	b.Helper()
	panels := []panel{
		{title: "A voter's disk, MiB"},
		{title: "A voter's memory, MiB"},
		{title: "A voter's start, seconds"},
		{title: "A new member's time to ready, seconds"},
	}
	for _, day := range days {
		for i, value := range []float64{day.diskMiB, day.memoryMiB, day.startSeconds, day.readySeconds} {
			panels[i].values = append(panels[i].values, value)
		}
	}

	svg := bytes.NewBufferString(periodsPlotHead)
	for i, p := range panels {
		second := p.values[2*periodDays-1]
		last := p.values[len(days)-1]
		b.Logf("%s: %.3g after the second period, %.3g after the last: %+.0f %%; aim met: %v",
			p.title, second, last, 100*(last/second-1), last <= periodGrowthOK*second)

		fmt.Fprintf(svg, `<g transform="translate(%d %d)">`+"\n", 60+i%2*panelStepX, 45+i/2*panelStepY)
		p.draw(svg)
		svg.WriteString("</g>\n")
	}
	svg.WriteString("</svg>\n")

	if path := os.Getenv("BIZRA_PLOT"); path != "" {
		if err := os.WriteFile(path, svg.Bytes(), 0o600); err != nil {
			b.Fatal(err)
		}
	}
}

func (p panel) draw(svg *bytes.Buffer) {
	highest := slices.Max(p.values)
	unit := math.Pow(10, math.Floor(math.Log10(highest)))
	top := unit * math.Ceil(highest/unit)
	x := func(day int) int { return panelWidth * day / len(p.values) }
	y := func(value float64) int { return int(panelHeight * (1 - value/top)) }

	fmt.Fprintf(svg, `<text y="-14" font-weight="600">%s</text>`+"\n", p.title)
	for _, value := range []float64{0, top / 2, top} {
		fmt.Fprintf(svg, `<path d="M0 %dH%d" stroke="#e3e0d8"/>`, y(value), panelWidth)
		fmt.Fprintf(svg, `<text x="-8" y="%d" text-anchor="end">%.4g</text>`+"\n", y(value)+4, value)
	}
	for day := 0; day <= len(p.values); day += periodDays {
		fmt.Fprintf(svg, `<path d="M%d 0V%d" stroke="#e3e0d8"/>`, x(day), panelHeight)
		fmt.Fprintf(svg, `<text x="%d" y="%d" text-anchor="middle">%d</text>`+"\n", x(day), panelHeight+18, day)
	}

	svg.WriteString(`<polyline fill="none" stroke="#2f7a55" stroke-width="2" points="`)
	for i, value := range p.values {
		fmt.Fprintf(svg, "%d,%d ", x(i+1), y(value))
	}
	svg.WriteString("\"/>\n")
}
