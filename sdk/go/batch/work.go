package batch

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// Submit signs one step of a session and sends it. With route, the step passes through the states on the way to its
// own.
func (b *Batch) Submit(ctx context.Context, p *client.Payload, route bool) error {
	err := b.addStep(ctx, &item{step: p, route: route})
	if err == nil {
		err = b.Flush(ctx)
	}
	if e, ok := errors.AsType[*ItemError](err); ok {
		return e.Err
	}
	return err
}

// EndWork submits a step to validated if a session is in computing, so that new work can begin.
func (b *Batch) EndWork(ctx context.Context, id string) error {
	tip, err := b.Region.Tip(ctx, id)
	if err != nil {
		return err
	}

	b.chainOf(id).Reset(tip)
	if tip.State != session.Computing.String() {
		return nil
	}

	p, err := client.Move().Transition(id, session.Validated)
	if err != nil {
		return err
	}
	return b.Submit(ctx, p, false)
}

const approvalLasts = 5 * time.Minute // longer than the clocks of client and region may differ

// Grant returns an approval for one use of an action by the batch's sender. Submit it with [client.Client.Approve].
func (b *Batch) Grant(ctx context.Context, id string, a client.Action) (client.Grant, error) {
	known, err := b.context(ctx)
	if err != nil {
		return client.Grant{}, err
	}

	p, err := a.Transition(id, session.Computing)
	if err == nil {
		p, err = p.WithEffects(b.Sender, known)
	}
	if err != nil {
		return client.Grant{}, err
	}

	return client.Grant{
		Call:    fmt.Sprintf("%x", sha256.Sum256([]byte(rand.Text()))),
		AgentID: b.Sender.ID(),
		Effects: effect.ReadList(pci.ReadObject(p.Data)),
		Until:   time.Now().Add(approvalLasts),
		Once:    true,
	}, nil
}
