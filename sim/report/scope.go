package report

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sim/geo"
)

// Model says what no run measures.
const Model = "CPU, disk and bandwidth are unlimited. Latency is estimated from geography."

// RateSustained is the throughput of real nodes with the default settings, in proofs per second. For the benchmark,
// see docs/design/performance.md. It applies to a whole federation, because each voter replays every region.
const RateSustained = 600

// Ran says how many nodes ran, how many of them voted, and for how long.
func (r *Report) Ran() string {
	text := sprintf("%s and %s in %s; %s per second for %s of virtual time",
		formatCount(r.Voters, "voter"), formatCount(r.ReadReplicas, "read replica"), formatCount(r.Regions, "region"),
		formatCount(r.Rate, "proof"), formatSeconds(r.WorkSeconds))
	if r.Tree != nil {
		text += " in each federation"
	}
	if r.Unsent > 0 {
		text += ", except for " + formatCount(r.Unsent, "proof") + " skipped while the workload was paused"
	}
	return text
}

// Warning returns a warning if real regions may be too slow for the run's rate, and "" otherwise.
func (r *Report) Warning() string {
	if r.Rate <= RateSustained {
		return ""
	}
	return sprintf("Real regions have sustained %d proofs per second on two cores, and each voter replays the proofs "+
		"of all regions. This run does not show that they can handle %d.", RateSustained, r.Rate)
}

// cities returns the different locations of the regions, in the order of the regions.
func (r *Report) cities() (cities []geo.City) {
	for _, region := range r.ByRegion {
		if city, err := geo.Find(region.Place); err == nil && !slices.Contains(cities, city) {
			cities = append(cities, city)
		}
	}
	return cities
}

// Locations names the locations of the regions as --locations does, each with its region if it has only one. It
// returns "" for a tree.
func (r *Report) Locations() string {
	cities := r.cities()
	if len(cities) == len(geo.Cities()) {
		return formatShare(len(cities), len(cities))
	}

	var names []string
	for i, city := range cities {
		name := city.Name
		if len(cities) == len(r.ByRegion) {
			name += "\u00a0(" + r.ByRegion[i].Name + ")"
		}
		names = append(names, name)
	}
	return strings.Join(names, ", ")
}

// describeExtent says how far apart the regions are, such as "worldwide" or "across 4 locations in Europe".
func (r *Report) describeExtent() string {
	cities := r.cities()
	var areas []string
	for _, city := range cities {
		areas = append(areas, city.Area)
	}

	slices.Sort(areas)
	areas = slices.Compact(areas)
	if len(areas) == len(geo.Areas()) {
		return "worldwide"
	}
	return sprintf("across %s in %s", formatCount(len(cities), "location"), format.List(areas))
}
