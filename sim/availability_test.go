package sim

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/sim/report"
	"github.com/bizra/bizra/test/kit/check"
)

// longestOutage returns the longest outage of a run that must have one.
func longestOutage(t *testing.T, rep *report.Report) report.Outage {
	t.Helper()
	if len(rep.Availability.Outages) == 0 {
		t.Fatalf("the run had no outage: %s", rep.Outage())
	}
	return slices.MaxFunc(rep.Availability.Outages, func(a, b report.Outage) int { return cmp.Compare(a.Seconds, b.Seconds) })
}

func checkNoVerdictOnRecovery(t *testing.T, rep *report.Report) {
	t.Helper()
	rep.Blueprint = true
	if slices.ContainsFunc(rep.Targets(), func(target report.Target) bool { return strings.Contains(target.Name, "Recovery") }) {
		t.Errorf("the verdicts are %+v, want none on recovery", rep.Targets())
	}
}

func TestOutage_LastsAsLongAsClientsAreNotServed(t *testing.T) {
	for name, c := range map[string]struct {
		scenario      string
		least, most   float64 // seconds
		verdict       string
		isInFirstTier bool
	}{
		"crash": {
			`{nodes: 1, regions: 1, rate: 2, duration: 6s, faults: [{kind: crash, at: 1s, for: 3s}]}`,
			3, 8, report.Met, true,
		},
		// A node notices a full disk up to a second late, and accepts proofs until then.
		"full disk": {
			`{nodes: 3, regions: 1, rate: 1, duration: 330s,
			faults: [{kind: full-disk, target: voters, nodes: 3, at: 5s, for: 315s}]}`,
			313, 320, report.Missed, false,
		},
		"partition": {
			`{nodes: 2, regions: 2, turns: 310, rate: 1, duration: 310s, faults: [{kind: halves, at: 2s, for: 301s}]}`,
			301, 320, report.Missed, false,
		},
		"severe delay": {
			`{nodes: 2, regions: 2, rate: 1, duration: 33s, liveness: 5m, faults: [{kind: delay, at: 1s, for: 31s, delay: 1m}]}`,
			30, 200, report.Met, false,
		},
		"stall beside a shorter crash": {
			`{nodes: 4, regions: 4, rate: 4, duration: 60s, liveness: 2m, faults: [
			{kind: crash, position: 1, at: 1s, for: 1s}, {kind: silent, regions: 2, position: -1, at: 6s, for: 40s}]}`,
			39, 55, report.Met, false,
		},
		"region that lies later": {
			`{nodes: 4, regions: 4, rate: 4, duration: 60s, liveness: 2m, faults: [
			{kind: cut-region, position: 1, at: 1s, for: 40s}, {kind: silent, position: 1, at: 56s, for: 1s}]}`,
			39, 55, report.Met, false,
		},
		"two outages with a moment between them": {
			`{nodes: 1, regions: 1, rate: 1, duration: 420s,
			faults: [{kind: full-disk, at: 5s, for: 195s, every: 200s, times: 2}]}`,
			193, 200, report.Missed, false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			if !c.isInFirstTier {
				check.E2E(t)
			}

			rep := simulate(t, planOf(t, c.scenario))
			if got := longestOutage(t, rep); got.Seconds < c.least || got.Seconds > c.most {
				t.Errorf("the longest outage is %+v, want %v to %v s", got, c.least, c.most)
			}
			checkVerdict(t, rep, "Recovery", c.verdict)
		})
	}
}

// A region's turn lasts 40 s, which is longer than a certificate may take.
func TestOutage_IsNotCausedByLongTurns(t *testing.T) {
	check.E2E(t)
	rep := simulate(t, planOf(t, `{nodes: 2, regions: 2, rate: 1, duration: 80s, turns: 2,
		faults: [{kind: delay, at: 1s, for: 70s, delay: 10ms}]}`))

	check.Equal(t, len(rep.Availability.Outages), 0)
	if got := rep.Availability.ResolutionSeconds; got < 40 || got > 50 {
		t.Errorf("the resolution is %v s, want the other region's turn of 40 s", got)
	}
	checkNoVerdictOnRecovery(t, rep)
}

func TestRecovery_HasNoVerdictIfRunEndedFault(t *testing.T) {
	for _, scenario := range []string{
		`{nodes: 2, regions: 2, rate: 2, duration: 4s, faults: [{kind: halves, at: 1s, for: 10m}]}`,
		`{nodes: 5, regions: 1, voters: 1, rate: 10, duration: 5s,
		faults: [{kind: pause, target: read-replicas, nodes: 75%, at: 1s}]}`,
	} {
		rep := simulate(t, planOf(t, scenario))
		check.Equal(t, rep.Availability.EndedEarly, true)
		checkNoVerdictOnRecovery(t, rep)
	}
}

// The region is still cut off when it turns Byzantine, so the run doesn't show whether it would have recovered.
func TestRecovery_HasNoVerdictIfLieCutsOutageShort(t *testing.T) {
	check.E2E(t)
	rep := simulate(t, planOf(t, `{nodes: 4, regions: 4, rate: 4, duration: 50s, liveness: 2m, faults: [
		{kind: cut-region, position: 1, at: 1s, for: 10m}, {kind: silent, position: 1, at: 40s, for: 1s}]}`))

	if want := "until it turned Byzantine"; !strings.Contains(rep.Outage(), want) {
		t.Errorf("the outage is described as %q, want %q in it", rep.Outage(), want)
	}
	checkNoVerdictOnRecovery(t, rep)
}

// The region has stalled for 8 s when it turns Byzantine, and then answers. The crash alone would meet the target.
func TestRecovery_HasNoVerdictIfStallEndsAfterLie(t *testing.T) {
	check.E2E(t)
	rep := simulate(t, planOf(t, `{nodes: 4, regions: 4, rate: 8, duration: 30s, faults: [
		{kind: pause, position: 1, at: 2s, for: 9s}, {kind: silent, position: 1, at: 10s, for: 5s},
		{kind: crash, position: 2, at: 20s, for: 1s}]}`))

	check.Equal(t, longestOutage(t, rep).EndedByLie, true)
	checkNoVerdictOnRecovery(t, rep)
}

// No proof is overdue when the region turns Byzantine, and the other regions have nothing to recover from.
func TestRecovery_HasNoVerdictIfOnlyByzantineRegionWasCutOff(t *testing.T) {
	rep := simulate(t, planOf(t, `{nodes: 4, regions: 4, rate: 2, duration: 6s, faults: [
		{kind: cut-region, position: 1, at: 1s, for: 3s}, {kind: silent, position: 1, at: 2s, for: 1s}]}`))

	checkNoVerdictOnRecovery(t, rep)
}

// The leader stops itself because its disk hangs, with proposals in Raft's queue. None may wait forever.
func TestPause_OfLeaderLeavesNoGoroutine(t *testing.T) {
	check.E2E(t)
	for seed := range 3 {
		simulate(t, planOf(t, fmt.Sprintf(`{nodes: 9, regions: 1, voters: 3, rate: 40, duration: 20s, seed: %d,
			faults: [{kind: pause, target: leaders, at: 2s, for: 17s}]}`, seed)))
	}
}

func TestSlowDisk_EndsWithItsFault(t *testing.T) {
	check.E2E(t)
	rep := simulate(t, planOf(t, `{nodes: 3, regions: 1, rate: 2, duration: 60s,
		faults: [{kind: slow-disk, target: leaders, delay: 10m, at: 2s, for: 50s}]}`))

	if until := rep.Faults[0].Until; until > 55 {
		t.Errorf("the fault lasted until %v s, want about 52", until)
	}
}

func TestFailover_IsTimedOnlyInRegionWithWork(t *testing.T) {
	for position, want := range map[string]int{"1": 1, "-1": 0} {
		rep := simulate(t, planOf(t, `{nodes: 6, regions: 2, turns: 2, rate: 2, duration: 12s,
			faults: [{kind: crash, target: leaders, position: `+position+`, at: 1s, for: 4s}]}`))

		failover := timingOf(rep, report.TimingFailover)
		check.Equal(t, failover.Count, want)
		if took := failover.Took.Max; want > 0 && (took < 500 || took >= 8000) {
			t.Errorf("the failover took %v ms, want the time of an election", took)
		}
		checkVerdict(t, rep, "Recovery", report.Met)
	}
}

// Each silence alone leaves a quorum, but they overlap for 15 s.
func TestConsensusTarget_GivesNoVerdictBeyondFaultTolerance(t *testing.T) {
	check.E2E(t)
	rep := simulate(t, planOf(t, `{nodes: 4, regions: 4, rate: 2, duration: 40s, liveness: 2m, blueprint: true, faults: [
		{kind: silent, position: 1, at: 1s, for: 19s}, {kind: silent, position: 2, at: 5s, for: 25s}]}`))

	if slices.ContainsFunc(rep.Targets(), func(target report.Target) bool { return strings.Contains(target.Name, "BFT") }) {
		t.Errorf("the verdicts are %+v, want none on consensus", rep.Targets())
	}
}
