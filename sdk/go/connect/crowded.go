package connect

import (
	"context"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
)

// crowdedAttemptMax is how long one attempt of a request waits for a connection to a crowded node. With the client's
// default retries, a request then waits about a minute, like a join.
const crowdedAttemptMax = 5 * time.Second

// retryWhileCrowded repeats try while the nodes have no room for it, as when many pods start at once behind one address.
// It starts no retry after patience has passed. It returns any other error immediately, because a user may be waiting.
func retryWhileCrowded[T any](
	ctx context.Context, patience time.Duration, try func(context.Context) (T, error),
) (T, error) {
	deadline := time.Now().Add(patience)
	for {
		result, err := try(ctx)
		shouldRetry := p2p.IsCrowded(err) && time.Now().Before(deadline)
		if !shouldRetry || periodic.Sleep(ctx, periodic.Vary(retryPause)) != nil {
			return result, err
		}
	}
}
