package world

import (
	"maps"
	"testing"

	"github.com/bizra/bizra/sim/geo"
	"github.com/bizra/bizra/test/kit/check"
)

func TestPlacement_TenRegionsSpanAllAreas(t *testing.T) {
	for seed := range uint64(20) {
		placement := NewPlacement(10, seed)
		places, areas := map[string]bool{}, map[string]bool{}
		for _, place := range placement.Places {
			city, err := geo.Find(place)
			check.NoError(t, err)
			places[place] = true
			areas[city.Area] = true
		}

		if len(places) != 10 || len(areas) != geo.AreaCount {
			t.Errorf("seed %d gives %v, want ten places in all seven areas", seed, placement.Places)
		}
	}
}

func TestPlacement_UsesLocationsInTurn(t *testing.T) {
	got := NewPlacement(3, 1, "frankfurt", "virginia").Places
	if want := map[string]string{"a": "frankfurt", "b": "virginia", "c": "frankfurt"}; !maps.Equal(got, want) {
		t.Errorf("the regions are in %v, want %v", got, want)
	}
}
