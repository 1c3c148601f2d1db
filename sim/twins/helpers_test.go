package twins

import (
	"runtime/debug"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// TestMain collects garbage as rarely as cmd/bizra-sim. With the default, a fifth of the time is spent on it.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	m.Run()
}

// customSteps are steps that only one test needs. A schedule names them with a leading @.
type customSteps map[string]func(*runner) error

// runWithCustomSteps runs a schedule that begins with some regions. Its words for the setup must stand first.
func runWithCustomSteps(t *testing.T, regions int, line string, extra customSteps) {
	t.Helper()
	result, steps, err := playCustomSteps(t, regions, line, extra)
	check.NoError(t, err)

	for _, v := range result.Violations {
		t.Errorf("violated: %s: %s", v.Invariant, v.What)
	}
	if len(result.Steps) < steps {
		t.Errorf("the schedule ended after %d of %d steps", len(result.Steps), steps)
	}
}

// playCustomSteps is runWithCustomSteps without its assertions. It also returns the number of steps in the schedule.
func playCustomSteps(t *testing.T, regions int, line string, extra customSteps) (*Result, int, error) {
	t.Helper()
	words := strings.Fields(line)
	var plain Schedule
	for _, word := range words {
		if extra[word] != nil {
			word = "wait:0"
		}
		plain = append(plain, word)
	}

	setup, steps, err := plain.parse()
	check.NoError(t, err)
	setup.regions = regions
	for i, word := range words[len(words)-len(steps):] {
		if move := extra[word]; move != nil {
			steps[i] = scheduleStep{word: word, run: func(r *runner, _ scheduleStep) error { return move(r) }}
		}
	}

	result := &Result{}
	err = runSteps(t.TempDir(), setup, steps, result, nil)
	t.Logf("\n%s", strings.Join(result.Steps, "\n"))
	return result, len(steps), err
}
