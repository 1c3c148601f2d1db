package govern

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/protocol/certificate"
)

// bundleTimeout is well below the 30 seconds for which an SDK waits for a response.
const bundleTimeout = 20 * time.Second

// Bundle waits until an allowed call is attested, and returns its bundle with the arguments and the idempotency key. It
// has neither the conversation nor the context, because it is meant for the server behind the tool.
func (g *Governor) Bundle(ctx context.Context, ticket *record.Ticket) ([]byte, error) {
	steps, err := g.current()
	if err != nil {
		return nil, err
	}
	if ticket == nil {
		return nil, errors.New("the region has not evaluated this call before it ran: give the call a conversation " +
			"and a step, and do not declare its tool as a read. Calls have no proof in local mode, in observe mode, " +
			"or if the gateway has recorded them first")
	}

	ctx, cancel := context.WithTimeout(ctx, bundleTimeout)
	defer cancel()
	region := steps.home.Outbox().Connect()
	defer region.Close()

	encoded, err := region.Bundle(ctx, strconv.FormatInt(ticket.Entry, 10), true)
	if err != nil {
		return nil, fmt.Errorf("entry %d is not attested yet: check `bizra status`, and retry: %w", ticket.Entry, err)
	}

	bundle, err := certificate.ParseBundle(encoded)
	if err != nil {
		return nil, err
	}
	bundle.Attachments = ticket.Attachments
	return bundle.Marshal()
}
