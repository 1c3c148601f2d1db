package ntu

import (
	"bytes"
	"flag"
	"math"
	"os"
	"testing"

	"github.com/bizra/bizra/test/kit/plot"
)

var update = flag.Bool("update", false, "rewrite the plot in docs/images")

// plotWork draws steps against words.
func plotWork(worst, usual, pairs []plot.Point) []byte {
	chart := plot.Chart{
		Picture: plot.New(780, 430, "Steps to find all repeats in n words: suffix array versus all-pairs search"),
		X:       plot.Axis{Min: 200, Max: 1e6, From: 70, To: 570, Log: true},
		Y:       plot.Axis{Min: 1e3, Max: 1e12, From: 375, To: 51, Log: true},
	}
	chart.Heading(20, 28, "Steps to find all repeats")
	chart.Text(320, 418, plot.Middle, plot.Ink, "n (words). Dots are measured; dashed lines are calculated.")

	for i, label := range []string{"10³", "10⁶", "10⁹", "10¹²"} {
		chart.TickY(math.Pow10(3+3*i), label)
	}
	for i, label := range []string{"1,000", "10,000", "100,000", "1,000,000"} {
		chart.TickX(math.Pow10(3+i), label)
	}

	var bound, square []plot.Point
	for _, p := range worst {
		n := p.X
		bound = append(bound, plot.Point{X: n, Y: 4 * n * math.Log2(n)})
		square = append(square, plot.Point{X: n, Y: n * (n + 1) / 2})
	}

	for _, line := range []struct {
		draw         func(string, ...plot.Point)
		points, dots []plot.Point
		color, label string
		below        int
	}{
		{chart.Dashes, square, pairs, plot.Red, "all pairs: n² / 2", 4},
		{chart.Dashes, bound, nil, plot.Gray, "the limit: 4 n log₂ n", -6},
		{chart.Line, worst, worst, plot.Green, "suffix array, worst case", 4},
		{chart.Line, usual, usual, plot.Blue, "suffix array, typical input", 8},
	} {
		line.draw(line.color, line.points...)
		chart.Dots(line.color, line.dots...)

		last := line.points[len(line.points)-1]
		chart.Text(582, chart.Y.Pixel(last.Y)+line.below, plot.Start, line.color, line.label)
	}
	return []byte(chart.SVG())
}

func checkPlot(t *testing.T, want []byte) {
	t.Helper()
	const path = "../../docs/images/repeats.svg"
	if *update {
		if err := os.WriteFile(path, want, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s does not show these counts (%v): run this test with -update", path, err)
	}
}
