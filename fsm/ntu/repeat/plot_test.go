package repeat

import (
	"bytes"
	"flag"
	"fmt"
	"math"
	"os"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the plot in docs/images")

const plotHead = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 780 430" width="780" height="430" role="img"
 font-family="system-ui, sans-serif" font-size="13" fill="#22211e">
<title>Steps to find all repeats in n words: a suffix array beside the search of all pairs</title>
<rect width="780" height="430" fill="#fbfaf7"/>
<text x="20" y="28" font-size="15" font-weight="600">Steps to find all repeats</text>
<text x="320" y="418" text-anchor="middle">n, in words. Dots are counted, and dashed lines computed.</text>
`

type point struct{ words, steps float64 }

func (p point) x() int { return int(70.5 + 135*math.Log10(p.words/200)) }
func (p point) y() int { return int(375.5 - 36*math.Log10(p.steps/1000)) }

func plot(worst, usual, pairs []point) []byte {
	svg := bytes.NewBufferString(plotHead)
	for i, label := range []string{"10³", "10⁶", "10⁹", "10¹²"} {
		y := point{steps: math.Pow10(3 + 3*i)}.y()
		fmt.Fprintf(svg, `<path d="M70 %dH570" stroke="#e3e0d8"/><text x="30" y="%d">%s</text>`+"\n", y, y+4, label)
	}
	for i, label := range []string{"1,000", "10,000", "100,000", "1,000,000"} {
		fmt.Fprintf(svg, `<path d="M%d 51V375" stroke="#e3e0d8"/><text x="%[1]d" y="394" text-anchor="middle">%s</text>`+"\n",
			point{words: math.Pow10(3 + i)}.x(), label)
	}

	var bound, square []point
	for _, p := range worst {
		bound = append(bound, point{p.words, 4 * p.words * math.Log2(p.words)})
		square = append(square, point{p.words, p.words * (p.words + 1) / 2})
	}

	for _, line := range []struct {
		points, dots       []point
		color, dash, label string
		below              int
	}{
		{square, pairs, "#b3402a", "5", "all pairs: n² / 2", 4},
		{bound, nil, "#67645c", "5", "the limit: 4 n log₂ n", -6},
		{worst, worst, "#2f7a55", "none", "suffix array, worst case", 4},
		{usual, usual, "#2b62a8", "none", "suffix array, like reports", 8},
	} {
		fmt.Fprintf(svg, `<g fill=%q><polyline fill="none" stroke=%[1]q stroke-dasharray=%q points="`, line.color, line.dash)
		for _, p := range line.points {
			fmt.Fprintf(svg, "%d,%d ", p.x(), p.y())
		}
		svg.WriteString("\"/>\n")
		for _, p := range line.dots {
			fmt.Fprintf(svg, `<circle cx="%d" cy="%d" r="3"/>`, p.x(), p.y())
		}
		fmt.Fprintf(svg, `<text x="582" y="%d">%s</text></g>`+"\n", line.points[len(line.points)-1].y()+line.below, line.label)
	}
	return append(svg.Bytes(), "</svg>\n"...)
}

func checkPlot(t *testing.T, want []byte) {
	t.Helper()
	const path = "../../../docs/images/repeats.svg"
	if *update {
		if err := os.WriteFile(path, want, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s does not show these counts (%v): run this test with -update", path, err)
	}
}
