package outbox

import (
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/sdk/go/client"
)

const (
	pauseUnreachableMax = 30 * time.Second
	refreshJitter       = 5 * time.Second
)

// Pace decides when a service turns to its region again. Its pauses are random and grow with each failure, because
// thousands of machines may come back at once. The simulator's workstations use it too.
type Pace struct {
	refreshFailures, submitFailures int // readings of the constitution and submissions that failed in a row
}

// SubmitConfig returns the settings of the client that submits records to some nodes.
func SubmitConfig(nodes int) client.Config {
	return client.Config{RetriesMax: max(nodes-1, 2), AttemptTimeout: attemptTimeout}
}

// Refreshed takes the result of reading the constitution, and returns the time until the next reading. back reports
// that the region answers again, so that records need not wait any longer.
func (p *Pace) Refreshed(err error) (wait time.Duration, backOnline bool) {
	backOnline = err == nil && p.refreshFailures > 0
	wait = backOff(&p.refreshFailures, err)
	if err == nil {
		wait = refreshInterval - periodic.Jitter(refreshJitter)
	}
	return wait, backOnline
}

// Submitted takes the result of a submission, and returns how long records must wait.
func (p *Pace) Submitted(err error) time.Duration { return backOff(&p.submitFailures, err) }

func backOff(failures *int, err error) time.Duration {
	if err == nil {
		*failures = 0
		return 0
	}
	*failures++
	longest := periodic.Backoff(pauseUnreachable, pauseUnreachableMax, *failures)
	return pauseUnreachable + periodic.Jitter(longest-pauseUnreachable)
}
