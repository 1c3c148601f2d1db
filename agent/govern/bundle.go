package govern

import (
	"context"
	"errors"

	"github.com/bizra/bizra/agent/record"
)

// Bundle waits until an allowed call is attested, and returns its bundle with the arguments and the idempotency key. It
// has neither the conversation nor the context, because it is meant for the server behind the tool.
func (g *Governor) Bundle(ctx context.Context, ticket *record.Ticket) ([]byte, error) {
	p, err := g.currentPipeline()
	if err != nil {
		return nil, err
	}
	if ticket == nil {
		return nil, errors.New("the region has not evaluated this call before it ran: give the call a conversation " +
			"and a step, and do not declare its tool as a read. Calls have no proof in local mode, in observe mode, " +
			"or if the gateway has recorded them first")
	}

	return p.home.Outbox().FetchBundle(ctx, ticket.Entry, ticket.Digest, ticket.Attachments)
}
