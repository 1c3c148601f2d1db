package ui

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/bizra/bizra/internal/format"
)

const (
	roomyRegionsMax    = 8  // with more regions, the ring has small circles and the matrix is dense
	tableRegionsMax    = 24 // with more, the matrix is a drawing, because a table would have too many cells
	readReplicaDotsMax = 24
	voterDotsMax       = 9
)

// spot is a position in the picture of the federation.
type spot struct {
	X, Y  float64
	Class string
}

// spotOnEllipse returns the spot at i/n of a full turn on an ellipse, clockwise from the top.
func spotOnEllipse(i, n, rx, ry float64) spot {
	sin, cos := math.Sincos(2 * math.Pi * i / n)
	return spot{X: math.Round(10*rx*sin) / 10, Y: math.Round(-10*ry*cos) / 10}
}

// disc is a region in the picture. The positions of its dots are relative to its center.
type disc struct {
	*regionRow
	At      spot
	Name    string
	R, Dot  float64 // radius of the disc, and of a voter in it
	Turn    float64 // of its name, in degrees
	Dots    []spot  // voters
	Around  []spot  // read replicas
	Halfway spot    // on the link from the own region
}

// Roomy reports whether there are few regions.
func (p *networkPage) Roomy() bool { return len(p.Rows) <= roomyRegionsMax }

// Crowded reports whether there are too many regions for a table of cosignatures.
func (p *networkPage) Crowded() bool { return len(p.Rows) > tableRegionsMax }

// Upright reports whether the names of all regions fit above the columns of the matrix.
func (p *networkPage) Upright() bool {
	return p.Roomy() && !slices.ContainsFunc(p.Rows, func(r *regionRow) bool { return len(r.Region) > 4 })
}

// Ring places the own region in the center, and the others around it.
func (p *networkPage) Ring() (discs []disc) {
	others := float64(len(p.Rows) - 1)
	for i, row := range p.Rows {
		drawn := disc{regionRow: row, Name: format.Truncate(row.Region, 12), R: 29, Dot: 4.5}
		turn := float64(i) - 0.5
		switch {
		case i == 0:
			drawn.R = 42
		case p.Roomy():
			drawn.At = spotOnEllipse(turn, others, 172, 140)
			drawn.Halfway = spotOnEllipse(turn, others, 94, 80)
		default:
			drawn.At = spotOnEllipse(turn, others, 165, 165)
			drawn.R = min(18, math.Round(4400/others)/10)
			drawn.Dot = 2.5
			drawn.Turn = math.Round(math.Mod(360*turn/others, 180) - 90)
		}

		for v, n := 0, min(row.Voters, voterDotsMax); v < n && drawn.R > 10; v++ {
			dot := spotOnEllipse(float64(v), float64(n), 0.6*drawn.R, 0.6*drawn.R)
			if v >= row.VotersAlive {
				dot.Class = "down"
			} else if v == 0 && row.Leader != "" {
				dot.Class = "leader"
			}
			drawn.Dots = append(drawn.Dots, dot)
		}

		for m := 0; m < min(row.ReadReplicas, readReplicaDotsMax) && (i == 0 || p.Roomy()); m++ {
			drawn.Around = append(drawn.Around, spotOnEllipse(float64(m)+0.5, readReplicaDotsMax, drawn.R+7, drawn.R+7))
		}
		discs = append(discs, drawn)
	}

	return discs
}

// Signed reports whether a region has signed the latest certificate of r.
func (r *regionRow) Signed(by string) bool {
	return r.Attested > 0 && (by == r.Region || slices.Contains(r.Cosigners, by))
}

// Side returns the width of the drawn matrix in columns, with room for the names.
func (p *networkPage) Side() int { return len(p.Rows) + 7 }

// Marks returns the path of a row in the drawn matrix. It has a point in the column of each cosigner.
func (p *networkPage) Marks(r *regionRow) string {
	var path strings.Builder
	for i, by := range p.Rows {
		if by != r && r.Signed(by.Region) {
			fmt.Fprintf(&path, "M%d 0h0", i)
		}
	}
	return path.String()
}
