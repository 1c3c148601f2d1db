package sim

import (
	"fmt"
	"time"
)

// When common faults happen. The workload runs for a while before and after them, so that a report shows both.
const (
	commonFaultsAt = 2 * time.Second
	commonCrashFor = 3 * time.Second
	afterFaults    = 3 * time.Second
)

// CommonFaults are the faults that the command line has flags for. The zero value has none.
type CommonFaults struct {
	Byzantine int           // regions that sign two contradicting checkpoints; the last ones
	Loss      Percent       // of the packets on all links, during the whole workload
	Crash     int           // regions whose leaders lose power for 3 s; the first ones
	Partition time.Duration // how long a network partition splits the federation in half
}

// Add adds common faults to a scenario, in its large or its small size. If the workload is too short for them, Add
// extends it, or returns an error if keepDuration is set.
//
// With more faults, it no longer tests the blueprint's targets.
func (s *Scenario) Add(common CommonFaults, large, keepDuration bool) error {
	size := s.SizeOf(large)
	regions := size.withDefaults().Regions
	if most := max(common.Byzantine, common.Crash); most > regions {
		return fmt.Errorf("a fault requires %d regions, but there are only %d; increase --regions", most, regions)
	}

	needed := time.Duration(0)
	add := func(fault faultForm) {
		s.Faults = append(s.Faults, fault)
		needed = max(needed, time.Duration(fault.At+fault.For))
	}

	const at = Duration(commonFaultsAt)
	if common.Loss > 0 {
		add(faultForm{Kind: "loss", Rate: common.Loss})
	}
	if common.Byzantine > 0 {
		add(faultForm{Kind: "equivocate", Regions: amount{Count: common.Byzantine}, Position: -1, At: at})
	}
	if common.Crash > 0 {
		crashed := amount{Count: common.Crash}
		lasts := Duration(commonCrashFor)
		add(faultForm{Kind: "crash", Target: Leaders, Regions: crashed, Position: 1, At: at, For: lasts})
	}
	if common.Partition > 0 {
		add(faultForm{Kind: "halves", At: at, For: Duration(common.Partition)})
	}
	if common != (CommonFaults{}) {
		s.Blueprint = false
	}

	duration := time.Duration(size.withDefaults().Duration)
	switch {
	case keepDuration && duration < needed:
		return fmt.Errorf("the faults last until %v, but the workload ends at %v; use a longer --duration or omit it",
			needed, duration)
	case !keepDuration:
		size.Duration = Duration(max(duration, needed+afterFaults))
	}
	return nil
}
