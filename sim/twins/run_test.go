package twins

import (
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// keptSchedule is an attack that once succeeded, or one that must raise an alarm.
type keptSchedule struct {
	name, schedule string
	reaches        string // what the run must reach, so that it cannot pass by doing nothing
}

// TestKeptSchedules runs the regression schedules. Add a line for each one that `bizra-sim --scenario twins` finds.
func TestKeptSchedules(t *testing.T) {
	quick := []keptSchedule{
		{"equivocation", "initial:4 twin:0 write:0:1 write:1:1 show:1:b", "alarm: evidence"},
		{"a ledger begins again", "initial:4 write:0:2 fork:0 write:1:1 age:1 show:1:all wait:15", "alarm: refuses"},
		{"the initial region certifies a snapshot alone", "twin:0 write:1:1 twin:0 write:2:1 fork:0 age:3 catchup fresh:3 serve:1:all serve:2:all wait:15", "a copy pruned"},
		{"a region loses its mirror after a vote", "initial:4 twin:0 write:1:1 twin:0 write:2:2 show:1:b hide:b restart:b:0 show:2:b", "alarm: refuses"},
		{"a readmitted region replaces what it keeps", "liar:d write:0:2 backup:0 write:0:10 fork:0 age:1 readmit catchup show:1:ab wait:15", "a Byzantine region was readmitted"},
		{"a clock runs ahead", "initial:4 age:0", "a copy pruned"},
		{"an operator uses the keys of others", "fork:0 operate:1:b:3 operate:0:b:3", "a Byzantine operator changed its ledger"},
		{"a region is reverted", "initial:4 revert:b", "a reverted region stopped"},
		{"one voter is reverted", "initial:4 voters:3 stale:b", "a stale voter stayed down"},
		{"a liar serves a false mirror to a recovery", "initial:4 twin:0 write:1:10 recover:b:1", "a liar served a false mirror"},
		{"a region leaves", "initial:4 join leave:b", "a region left"},
		{"a liar withholds both after an old region has left", "serve:0:all away:d join leave:b hide:all", reachedConfirmation},
		{"a liar adds entries after the approvals", "initial:4 liar:d delays:3 write:0:1 backup:0 readmit", "operators accepted a larger loss"},
		{"a liar demands certificates for two forks", "initial:4 twin:0 show:1:b rush:0:80 rush:1:80", "a Byzantine region served waiting clients"},
		{"honest regions prune", "initial:4 keep:3 away:c days:6", "an honest region pruned"},
	}

	// These are more expensive variants of the schedules above.
	secondTier := []keptSchedule{
		{"a new region gets that snapshot", "fork:0 age:1 catchup fresh:1 join wait:15", "a copy pruned"},
		{"a region of three voters requests readmission", "initial:4 voters:3 write:0:1 backup:0 readmit catchup show:0:all", "a Byzantine region was readmitted"},
		{"three voters are reverted", "initial:4 voters:3 revert:b", "a reverted region stopped"},
		{"a recovery follows the documents", "fork:0 age:1 rekey:c recover:b:1", "a recovery restored the attested entries"},
		{"a recovery finds only pruned mirrors", "initial:4 keep:3 days:6 recover:b:0", "a recovery imported a snapshot"},
		{"a region misses three changes", "liar:d away:a join leave:c join", "a region left"},
		{"a liar withholds the report that it needs", "away:d join leave:e hide:all", "a region left"},
		{"a liar withholds its votes too", "serve:0:all away:d join leave:e hide:all", "a region left"},
		{"a certificate replaces that report", "away:d join leave:b wait:10 hide:all", "a region left"},
		{"a region is partitioned during two changes", "cut:c rekey:b rekey:d join leave:e", "a region left"},
		{"a region finds its disks again", "liar:d recover:b:0 join leave:a", "a recovery restored the attested entries"},
		{"a region loses its disks", "regions:7 initial:7 delays:2 recover:b:0 rekey:c", "a recovered region was readmitted"},
		{"an operator uses the keys of the parent", "initial:4 parent operate:0:parent:0", "a Byzantine operator changed its ledger"},
		{"a liar rotates its keys while two regions are away", "initial:4 keep:0 away:b away:c rekey:a", "a Byzantine region rotated its keys"},
		{"a liar shows its fork a day later", "initial:4 history:3 twin:0 write:0:1 write:1:1 days:1 show:1:b", "alarm: evidence"},
		{"clients wait while a liar hides", "initial:4 voters:3 read-replicas:1 hide:all await:b:30", "an honest region served waiting clients"},
	}

	for _, kept := range quick {
		t.Run(kept.name, kept.run)
	}
	for _, kept := range secondTier {
		t.Run(kept.name, func(t *testing.T) {
			check.E2E(t)
			kept.run(t)
		})
	}
}

func (k keptSchedule) run(t *testing.T) {
	schedule, err := ParseSchedule(k.schedule)
	check.NoError(t, err)

	result, err := Run(schedule, nil)
	t.Logf("bizra-sim --scenario twins --schedule '%s'\n%s", schedule, strings.Join(result.Steps, "\n"))
	check.NoError(t, err)

	for _, v := range result.Violations {
		t.Errorf("violated: %s: %s", v.Invariant, v.What)
	}
	if k.reaches != reachedConfirmation && slices.Contains(result.Reached, reachedConfirmation) {
		t.Errorf("the run reached %q, want it to need no operators", reachedConfirmation)
	}
	if !slices.Contains(result.Reached, k.reaches) {
		t.Errorf("the run reached %q, want %q among them", result.Reached, k.reaches)
	}
}

// TestRun_SkipsImpossibleSteps checks what shrinking relies on: a schedule still runs without the steps that made a
// later one possible.
func TestRun_SkipsImpossibleSteps(t *testing.T) {
	check.E2E(t)
	const (
		missingRegion  = "leave:z rekey:z restart:z:0 away:z cut:z revert:z stale:z recover:z:0 await:z:1 operate:0:z:0"
		tooFewRegions  = "leave:b"
		regionIsAbsent = "away:b restart:b:0 await:b:1"
	)
	line := strings.Join([]string{"initial:4", missingRegion, tooFewRegions, "@unchanged", regionIsAbsent, "@down"}, " ")
	runWithCustomSteps(t, 4, line, customSteps{
		"@unchanged": func(r *runner) error {
			if version := r.world.Fed.Document.Version; version != 1 || r.hasOutage() {
				t.Errorf("the document has version %d, and there is an outage: %t", version, r.hasOutage())
			}
			return nil
		},
		"@down": func(r *runner) error {
			if len(r.world.RunningIn("b")) > 0 {
				t.Error("a restart has ended the absence of b")
			}
			return nil
		},
	})
}
