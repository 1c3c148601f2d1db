package govern

import (
	"context"
	"errors"
	"time"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
)

// Begin records overdue calls and submits the outbox at the start of a session. It returns a warning for the user if
// the region does not accept records. An integration need not call it.
func (g *Governor) Begin(ctx context.Context, session record.Session) (warning string, err error) {
	event := &policy.Call{Agent: session.Agent, Session: session.ID, Event: "session start"}
	err = g.runLogged(ctx, event, func(ctx context.Context, p *pipeline) error {
		p.recorder.StoreOverdue(ctx, time.Now()) // there may be no service to do it
		if err := p.home.Outbox().SubmitNow(ctx); err != nil {
			return err
		}

		if !p.home.Outbox().Served.Load() {
			_ = p.home.Outbox().FollowErasures(ctx) // the next session tries again
		}

		warning = p.home.Outbox().BacklogWarning()
		return nil
	})
	return warning, err
}

// Prompt notes what the user has said, so that the targets in it count as trusted. session.ID is
// [policy.Call.Conversation] if the calls have one. The text must not come from a model or a tool. It is neither stored
// nor recorded, and a repeat changes nothing.
func (g *Governor) Prompt(ctx context.Context, session record.Session, text string) error {
	if session.ID == "" {
		return errors.New("a prompt requires a session")
	}
	if text == "" {
		return nil
	}

	event := &policy.Call{Agent: session.Agent, Session: session.ID, Event: "prompt"}
	return g.runTracked(ctx, event, func(ctx context.Context, p *pipeline) error {
		return p.tracker.AddPrompt(ctx, session.ID, text)
	})
}

// End ends the turn of a session, and queues the decisions of its calls that have no result yet. They may still report
// one. The session's next call begins a new turn, with a new budget if [record.Session.PerTurn] is set.
func (g *Governor) End(ctx context.Context, session record.Session) error {
	p, err := g.currentPipeline()
	if err != nil {
		return err
	}

	p.gate.ForgetRunningCalls(session.ID, "")
	return p.recorder.End(ctx, session)
}

// OwnCalls keeps the calls of this process apart from those of others; see [record.Recorder.OwnCalls].
func (g *Governor) OwnCalls() { g.recorder.OwnCalls() }
