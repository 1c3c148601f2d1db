package world

import (
	"strings"
	"testing"
	"time"
)

func TestMatrix(t *testing.T) {
	m, err := ReadMatrix(strings.NewReader("a,b,ms\nx,x,4\nx,y,10\ny,x,30\ny,y,2\n"))
	if err != nil {
		t.Fatal(err)
	}
	if x, y := m.OneWay("x", "y"), m.OneWay("x", "x"); x != 10*time.Millisecond || y != 2*time.Millisecond {
		t.Fatalf("one way %v and %v", x, y)
	}

	for _, bad := range []string{"h,h,h\nx,y,1\n", "h,h,h\nx,x,a\n", "h,h\nx,x\n", "h,h,h\nx,x,-1\n"} {
		if _, err := ReadMatrix(strings.NewReader(bad)); err == nil {
			t.Errorf("%q was taken", bad)
		}
	}
}

func TestTenRegionsSpanTheGlobe(t *testing.T) {
	for seed := range uint64(50) {
		placement, err := NewPlacement(10, seed)
		if err != nil {
			t.Fatal(err)
		}

		places, areas := map[string]bool{}, map[string]bool{}
		for _, place := range placement.Places {
			places[place] = true
			areas[areaOf(place)] = true
		}
		if len(places) != 10 || len(areas) != 7 {
			t.Errorf("seed %d gives %v, want ten places in all seven areas", seed, placement.Places)
		}
	}
}
