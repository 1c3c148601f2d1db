package p2p

import (
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
)

// TestWhoStandsByReachesAFewRegions checks that standby voters want one connection to each of a few regions, and that
// these differ between voters. Other voters want connections to all regions.
func TestWhoStandsByReachesAFewRegions(t *testing.T) {
	const regions = manyRegions + 2
	fed := fsmtest.New(regions, 3)
	reached := map[string]int{}
	for name, nodes := range fed.Nodes {
		for _, key := range nodes {
			access, standby := newAccess(t, name, fed.Document), true
			pm := newPeerManager(access, PeerManagerConfig{Logger: quiet(), Standby: func() bool { return standby }}, newWire(idOf(t, key)))
			o := pm.currentTargets(time.Now())
			if len(o.foreignVoters) != standbyRegionsMax || o.connsPerForeignRegion() != foreignIfMany {
				t.Fatalf("it wants %d voters of each of %d regions", o.connsPerForeignRegion(), len(o.foreignVoters))
			}

			for _, ids := range o.foreignVoters {
				region := access.RegionOf(ids[0])
				if region == name {
					t.Fatal("the own region is no other")
				}
				reached[region]++
			}

			standby = false
			if o = pm.currentTargets(time.Now()); len(o.foreignVoters) != regions-1 {
				t.Fatalf("it reaches %d regions, though it does not stand by any more", len(o.foreignVoters))
			}

			for _, ids := range o.foreignVoters {
				if ids[0] != slices.Min(ids) {
					t.Fatal("it does not turn to the voter that leads a region at first, who would turn to it")
				}
			}

			pm.cancel()
		}
	}

	if len(reached) != regions {
		t.Errorf("%d of %d regions are reached", len(reached), regions)
	}

	counts := make([]int, 0, len(reached))
	for _, n := range reached {
		counts = append(counts, n)
	}

	if most := slices.Max(counts); most > 5*standbyRegionsMax*3 {
		t.Errorf("one region is reached by %d, where %d are the mean", most, 3*standbyRegionsMax)
	}
}
