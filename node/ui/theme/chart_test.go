package theme

import (
	"strings"
	"testing"
)

func TestChart(t *testing.T) {
	points := []Point{{10, 1}, {20, 4}, {30, 2}}
	many := make([]Point, 100_000)
	for i := range many {
		many[i] = Point{float64(i), float64(i % 7)}
	}

	many[50_123].Y = 100
	for name, tc := range map[string]struct {
		chart Chart
		want  string
	}{
		"a line": {Chart{Points: points}, `d="M0 75L50 0L100 50"`},
		"steps with an area": {
			Chart{Points: points, To: 40, Steps: true, Area: true},
			`d="M25 75H50V0H75V50H100V100H25Z"`,
		},
		"a limit is in range": {Chart{Points: points, Limit: &Tick{At: 8}}, `d="M0 87.5L50 50L100 75"`},
		"one point":           {Chart{Points: points[:1]}, `d="M0 0H100"`},
		"no points":           {Chart{Area: true, Steps: true}, `d=""`},
		"a peak is kept":      {Chart{Points: many}, `L50.1 0L`},
		"text is escaped": {
			Chart{Label: `"><a>`, XTicks: []Tick{{0, "<a>"}}, YTicks: []Tick{{0, "<a>"}}},
			`&lt;a&gt;`,
		},
	} {
		svg, err := tc.chart.SVG()
		if err != nil || !strings.Contains(string(svg), tc.want) || strings.Contains(string(svg), "<a>") || len(svg) > 10_000 {
			t.Errorf("%s: got %d bytes, %v; want a small chart with %s:\n%.600s", name, len(svg), err, tc.want, svg)
		}
		if spark, err := tc.chart.Spark(); err != nil || !strings.Contains(string(spark), `class="spark`) {
			t.Errorf("%s: the sparkline is %.200s, %v", name, spark, err)
		}
	}
}
