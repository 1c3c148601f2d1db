package world

import (
	"bytes"
	_ "embed"
	"encoding/csv"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
)

// Matrix holds the one-way latencies between places.
type Matrix struct {
	Places   []string // sorted
	oneWay   map[[2]string]time.Duration
	shortest map[[2]string]time.Duration // along the fastest path, which no protocol can beat
}

// measured holds the median latencies between 33 cloud regions.
//
//go:embed testdata/aws-rtt.csv
var measured []byte

// ReadMatrix reads CSV with a header and the columns from, to and round trip in milliseconds, with a line for each
// direction. The one-way latency is half of the mean of both directions.
func ReadMatrix(r io.Reader) (*Matrix, error) {
	lines := csv.NewReader(r)
	lines.FieldsPerRecord = 3
	rows, err := lines.ReadAll()
	if err != nil {
		return nil, fmt.Errorf("sim: read latencies: %w", err)
	}

	matrix := &Matrix{oneWay: map[[2]string]time.Duration{}}
	for i, row := range rows {
		if i == 0 {
			continue
		}

		millis, err := strconv.ParseFloat(row[2], 64)
		if err != nil || millis < 0 {
			return nil, fmt.Errorf("sim: read latencies: line %d: %q is not a round-trip time in milliseconds",
				i+1, row[2])
		}

		quarter := time.Duration(millis * float64(time.Millisecond) / 4)
		matrix.oneWay[[2]string{row[0], row[1]}] += quarter
		matrix.oneWay[[2]string{row[1], row[0]}] += quarter
		if !slices.Contains(matrix.Places, row[0]) {
			matrix.Places = append(matrix.Places, row[0])
		}
	}

	slices.Sort(matrix.Places)
	for _, a := range matrix.Places {
		for _, b := range matrix.Places {
			if matrix.oneWay[[2]string{a, b}] == 0 {
				return nil, fmt.Errorf("sim: read latencies: the latency from %s to %s is missing", a, b)
			}
		}
	}

	matrix.shortest = maps.Clone(matrix.oneWay)
	for _, via := range matrix.Places { // the Floyd–Warshall algorithm
		for pair, d := range matrix.shortest {
			matrix.shortest[pair] = min(d, matrix.Shortest(pair[0], via)+matrix.Shortest(via, pair[1]))
		}
	}

	return matrix, nil
}

// OneWay returns the one-way latency between two places, or inside one.
func (m *Matrix) OneWay(from, to string) time.Duration { return m.oneWay[[2]string{from, to}] }

// Shortest returns the one-way latency along the fastest path.
func (m *Matrix) Shortest(from, to string) time.Duration { return m.shortest[[2]string{from, to}] }

// Placement assigns the regions of a federation to places.
type Placement struct {
	Matrix *Matrix
	Places map[string]string // by region
}

// NewPlacement distributes regions evenly over the measured cloud regions. The seed determines which region is where.
// From ten regions on, there is one in every area of the world.
func NewPlacement(regions int, seed uint64) (*Placement, error) {
	m, err := ReadMatrix(bytes.NewReader(measured))
	if err != nil {
		return nil, err
	}
	order := rand.New(rand.NewPCG(seed, uint64(regions))).Perm(len(m.Places)) //nolint:gosec // not a secret
	if regions >= globalRegionsMin && regions < len(order) {
		coverAreas(m.Places, order, regions)
	}

	p := &Placement{Matrix: m, Places: map[string]string{}}
	for i, name := range fsmtest.RegionNames(regions) {
		p.Places[name] = m.Places[order[i%len(order)]]
	}
	return p, nil
}

const globalRegionsMin = 10

// coverAreas changes an order of places so that its first count places include every area. It swaps as few as needed.
func coverAreas(places []string, order []int, count int) {
	chosen := map[string]int{} // by area
	for _, place := range order[:count] {
		chosen[areaOf(places[place])]++
	}

	for spare := count; spare < len(order); spare++ {
		area := areaOf(places[order[spare]])
		if chosen[area] > 0 {
			continue
		}

		// There are fewer areas than chosen places, so some area has two.
		shared := slices.IndexFunc(order[:count], func(place int) bool { return chosen[areaOf(places[place])] > 1 })
		chosen[areaOf(places[order[shared]])]--
		chosen[area]++
		order[shared], order[spare] = order[spare], order[shared]
	}
}

// areaOf returns the part of the world that a cloud region is in. There are seven.
func areaOf(place string) string {
	prefix, _, _ := strings.Cut(place, "-")
	switch {
	case place == "ap-southeast-2", place == "ap-southeast-4":
		return "australia"
	case prefix == "ca", prefix == "mx":
		return "us"
	case prefix == "il":
		return "me"
	}
	return prefix
}

// Place returns the place of a region.
func (p *Placement) Place(region string) string { return p.Places[region] }

// OneWay returns the one-way latency between two regions, or inside one. It can be used as [Config.Latency].
func (p *Placement) OneWay(from, to string) time.Duration {
	if from == to {
		return LatencyNear
	}
	return p.Matrix.OneWay(p.Places[from], p.Places[to])
}

// Limit returns the lowest one-way latency that is possible between two regions, along the fastest path.
func (p *Placement) Limit(from, to string) time.Duration {
	if from == to {
		return LatencyNear
	}
	return p.Matrix.Shortest(p.Places[from], p.Places[to])
}
