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

// Pace schedules a service's requests to its region. It backs off exponentially with jitter, because thousands of
// machines may reconnect at once. The simulator's workstations use it too.
type Pace struct {
	refreshFailures, submitFailures int // consecutive failures
}

// SubmitConfig returns the settings of the client that submits records to some nodes.
func SubmitConfig(nodes int) client.Config {
	return client.Config{RetriesMax: max(nodes-1, 2), AttemptTimeout: attemptTimeout}
}

// RecordRefresh records the result of fetching the constitution, and returns the delay until the next fetch. backOnline
// reports that the region is responding again, so that records need not wait any longer.
func (p *Pace) RecordRefresh(err error) (wait time.Duration, backOnline bool) {
	backOnline = err == nil && p.refreshFailures > 0
	wait = backOff(&p.refreshFailures, err)
	if err == nil {
		wait = refreshInterval - periodic.Jitter(refreshJitter)
	}
	return wait, backOnline
}

// RecordSubmission records the result of a submission, and returns how long records must wait before the next one.
func (p *Pace) RecordSubmission(err error) time.Duration { return backOff(&p.submitFailures, err) }

// backOff updates a count of consecutive failures with err, and returns the delay before the next attempt.
func backOff(failures *int, err error) time.Duration {
	if err == nil {
		*failures = 0
		return 0
	}
	*failures++
	longest := periodic.Backoff(pauseUnreachable, pauseUnreachableMax, *failures)
	return pauseUnreachable + periodic.Jitter(longest-pauseUnreachable)
}
