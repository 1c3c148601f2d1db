package dev

import (
	"context"
	"fmt"

	"github.com/bizra/bizra/protocol/outcome"
)

// prepareApproval makes a step a request, or gives it its approval. waits is true if its request has not been decided
// yet. The agent then goes on with other work, and looks again in its next session.
func (w *worker) prepareApproval(ctx context.Context, planned *step) (waits bool, err error) {
	work := planned.Action

	// A rejection is final, so the example makes another call, and a visitor always has something to decide. The loop
	// ends because a region keeps only a limited number of an agent's requests.
	for attempt := 2; ; attempt++ {
		prepared, request, err := w.client.WithApproval(ctx, work, w.agent)
		if err != nil {
			return false, err
		}
		if request.State != outcome.RequestRejected && request.State != outcome.RequestExpired {
			planned.Action = prepared
			return request.State == outcome.RequestPending, nil
		}

		work.Description = fmt.Sprintf("%s (attempt %d)", planned.Description, attempt)
	}
}
