package govern

import (
	"context"
	"time"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
)

// Limits of [Governor.LoadHistory]. Together with [record.Timeout] for the decision, they fit into the time of a hook.
const (
	historyReadTimeout = 5 * time.Second
	historyTimeout     = 7 * time.Second
)

// PastText is a prompt or a result in the history of a conversation.
type PastText struct {
	Prompt string       // what a person wrote
	Call   *policy.Call // whose result Output is; nil for a prompt
	Output []byte
}

// ExpectHistory notes that a session continues an earlier one, so that [Governor.LoadHistory] must find a history.
func (g *Governor) ExpectHistory(ctx context.Context, session record.Session) error {
	event := &policy.Call{Agent: session.Agent, Session: session.ID, Event: "session start"}
	return g.runTracked(ctx, event, func(ctx context.Context, p *pipeline) error {
		return p.tracker.ExpectHistory(ctx, session.ID)
	})
}

// LoadHistory learns what a call's conversation has read before the governor first saw it, for example as the original
// of a fork. Call it before [Governor.Before]. Once it has found a history, it does not call read again.
//
// read passes the history to learn in order, and reports whether that was all of it. If not, or after any failure, the
// conversation's unknown targets count as noise.
func (g *Governor) LoadHistory(
	ctx context.Context, call *policy.Call, read func(ctx context.Context, learn func(PastText)) (complete bool),
) {
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()

	// The failure is logged, and has left a gap.
	_ = g.runTracked(ctx, call, func(ctx context.Context, p *pipeline) error {
		history, err := p.tracker.NewHistory(call.Owner().Name)
		if history == nil {
			return err
		}

		reading, cancel := context.WithTimeout(ctx, historyReadTimeout)
		defer cancel()

		complete := read(reading, func(text PastText) {
			if text.Call == nil {
				history.AddPrompt(text.Prompt)
			} else {
				history.AddResult(p.evaluator.Trace(p.evaluator.Declare(text.Call), p.home.Dir), text.Output)
			}
		})
		return history.Store(ctx, complete)
	})
}

// runTracked is [Governor.runLogged] for work that passes a text to the injection tracker. After a failure, it notes
// that the tracker has missed part of the conversation.
func (g *Governor) runTracked(
	ctx context.Context, event *policy.Call, work func(context.Context, *pipeline) error,
) error {
	err := g.runLogged(ctx, event, work)
	if err != nil {
		g.tracker.NoteGap(event.Owner().Name)
	}
	return err
}
