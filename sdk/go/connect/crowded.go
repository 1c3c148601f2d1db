package connect

import (
	"context"
	"errors"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
)

// firstRetryPause is short, because a crashed voter also resets its connections, and another one can take over.
const firstRetryPause = 100 * time.Millisecond

// patience says how long a client retries nodes that have no room for it.
type patience struct {
	total time.Duration // no retry starts after this
	stall time.Duration // timeouts are retried for this long after the start, or after a node last turned it away
}

// joinPatience is for joining. A machine that starts many pods at once can also miss the few seconds that a dial has.
func joinPatience() patience { return patience{total: joinTimeout, stall: 15 * time.Second} }

// attemptPatience is for one attempt of a request. With the client's default retries, they add up to about a minute.
func attemptPatience() patience { return patience{total: 5 * time.Second} }

// retryWhileCrowded repeats try while the nodes have no room for it, as when many pods start at once behind one
// address. It returns any other error immediately, because a user may be waiting.
func retryWhileCrowded[T any](ctx context.Context, limit patience, try func(context.Context) (T, error)) (T, error) {
	began := time.Now()
	turnedAwayAt := began
	for attempts := 1; ; attempts++ {
		result, err := try(ctx)
		isCrowded := p2p.IsCrowded(err)
		if isCrowded {
			turnedAwayAt = time.Now()
		}
		mayBeStalled := errors.Is(err, context.DeadlineExceeded) && time.Since(turnedAwayAt) < limit.stall

		shouldRetry := (isCrowded || mayBeStalled) && time.Since(began) < limit.total
		pause := periodic.Vary(periodic.Backoff(firstRetryPause, retryPause, attempts))
		if !shouldRetry || periodic.Sleep(ctx, pause) != nil {
			return result, err
		}
	}
}
