package govern

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/internal/durable"
)

// Begin returns what a new session should know: for the agent, the calls that were denied in the project's last
// session, and notes; for the user, why the region does not accept records, and the notes that are new. An integration
// need not call Begin.
func (g *Governor) Begin(ctx context.Context, session Session) (memory, warning string, err error) {
	event := &Call{Agent: session.Agent, Session: session.ID, Event: "begin of a session"}
	err = g.report(ctx, event, func(ctx context.Context, current *Governor) error {
		current.recordOverdue(ctx, time.Now()) // there may be no service to do it
		if err := current.Outbox().SubmitNow(ctx); err != nil {
			return err
		}

		denials, err := current.recall(session.Folder)
		notes, unseen := current.sessionNotes(ctx, session)
		memory = paragraphs(denials, notes)
		warning = paragraphs(current.Outbox().HeldBack(), unseen)
		return err
	})
	return memory, warning, err
}

// End ends the turn of a session, and records its calls that have no result. The session's next call begins a new turn.
func (g *Governor) End(ctx context.Context, session Session) error {
	event := &Call{Agent: session.Agent, Session: session.ID, Event: "end of a turn"}
	return g.report(ctx, event, func(ctx context.Context, current *Governor) error { return current.end(ctx, session) })
}

func (g *Governor) end(ctx context.Context, session Session) error {
	g.approved.forget(session.ID, "")

	var rows []store.Pending
	if err := g.Store.View(func(tx *store.Tx) { rows = tx.PendingIn(session.ID) }); err != nil {
		return err
	}
	for _, pending := range toolCallsIn(rows) {
		if session.owner != "" && pending.Owner != session.owner {
			continue
		}
		result, reason := pending.ending(session.Refused)
		if err := g.resolve(ctx, pending, result, reason); err != nil {
			return err
		}
	}
	return g.closeTurn(ctx, session)
}

// NextTurn begins a new turn with a new budget, after a person's prompt. An agent CLI does not report the end of a turn
// that was interrupted. Unlike [Governor.End], it leaves running calls alone.
func (g *Governor) NextTurn(ctx context.Context, session Session) error {
	event := &Call{Agent: session.Agent, Session: session.ID, Event: "prompt"}
	return g.report(ctx, event, func(ctx context.Context, current *Governor) error {
		return current.closeTurn(ctx, session)
	})
}

func (g *Governor) closeTurn(ctx context.Context, session Session) error {
	project := settings.ProjectOf(session.Folder)
	err := g.Store.Update(ctx, func(tx *store.Tx) error {
		turn := tx.Turn(session.ID)
		if turn.IsEmpty() && turn.Allowed == 0 {
			return nil
		}
		tx.PutMemo(&store.Memo{Project: project, At: store.TimeText(time.Now()), Denials: turn.Denials})
		return g.Outbox().EndTurn(tx, turn)
	})
	if err != nil {
		return err
	}
	return g.Outbox().SubmitNow(ctx)
}

// ifStillPending calls change in a transaction, unless the call has been recorded since it was read.
func (g *Governor) ifStillPending(
	ctx context.Context, seen *pendingCall, change func(*store.Tx, *pendingCall) error,
) error {
	return g.Store.Update(ctx, func(tx *store.Tx) error {
		pending := readPending(tx, seen.Key, seen.Record)
		if pending == nil {
			return nil
		}
		return change(tx, pending)
	})
}

// resolve ends a pending call whose result will not be reported.
func (g *Governor) resolve(ctx context.Context, seen *pendingCall, result, reason string) error {
	return g.ifStillPending(ctx, seen, func(tx *store.Tx, pending *pendingCall) error {
		if pending.Overdue { // it has its record
			tx.DeletePending(pending.Key, pending.Record)
			return nil
		}
		return g.finishUnreported(tx, pending, result, reason)
	})
}

// ResolveRefused records the calls that were refused without a report. Otherwise they seem to wait until the end of
// their turn. It also records the denials that a fault has kept out of the store.
func (g *Governor) ResolveRefused(ctx context.Context, refused RefusalFinder) error {
	g.storeLateDenials(ctx)
	calls, err := g.pendingToolCalls()
	if err != nil {
		return err
	}

	for _, pending := range calls {
		result, reason := pending.ending(refused)
		if result == store.ResultUnknown {
			continue
		}
		if err := g.resolve(ctx, pending, result, reason); err != nil {
			return err
		}
		if err := g.Outbox().SubmitNow(ctx); err != nil {
			return err
		}
	}
	return nil
}

// OwnCalls is for a process that alone can report the results of its calls. It holds a file lock, which its pending
// calls name. If it is killed, the service or the next such process records them. Call OwnCalls before the first call,
// and close the file after the last End.
func (g *Governor) OwnCalls(ctx context.Context) (*os.File, error) {
	g.endAbandoned(ctx)
	g.owner = "owner-" + store.NewID() + ".lock"

	// Under its final name, another process could take the file for abandoned before it is locked.
	lock, err := durable.Lock(ctx, g.Path(g.owner+".new"), 0)
	if err != nil {
		return nil, err
	}
	if err := os.Rename(lock.Name(), g.Path(g.owner)); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return lock, nil
}

// endAbandoned records the calls whose owner has ended. After an error, the owner's file stays, so the next attempt
// finds them again.
func (g *Governor) endAbandoned(ctx context.Context) {
	for _, path := range g.Glob("owner-*.lock") {
		lock, err := durable.Lock(ctx, path, 0)
		if err != nil {
			continue // the owner still runs
		}
		if err := g.endCallsOf(ctx, filepath.Base(path)); err == nil {
			_ = os.Remove(path)
		}
		_ = lock.Close()
	}
}

func (g *Governor) endCallsOf(ctx context.Context, owner string) error {
	calls, err := g.pendingToolCalls()
	for _, pending := range calls {
		if pending.Owner == owner {
			endErr := g.End(ctx, Session{Agent: pending.Data.Meta.CLI, ID: pending.CLI, owner: owner})
			err = errors.Join(err, endErr)
		}
	}
	return err
}

const (
	overdueAfter = 30 * time.Minute   // few calls run longer
	overdueKept  = 7 * 24 * time.Hour // then no result is expected any more
)

// recordOverdue records the calls whose result has not come for long. If an agent CLI is killed, for example by its own
// call, it reports neither the result nor the end of its turn. After an error, the next attempt finds the call again.
func (g *Governor) recordOverdue(ctx context.Context, now time.Time) {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()

	calls, _ := g.pendingToolCalls()
	for _, seen := range calls {
		began, _ := time.Parse(store.TimeForm, seen.At) // an invalid time is long ago
		age := now.Sub(began).Abs()
		hasRecord := seen.Overdue || seen.inLedger()

		switch {
		case !hasRecord && age > overdueAfter:
			_ = g.ifStillPending(ctx, seen, g.markOverdue)
		case hasRecord && age > overdueKept:
			_ = g.Store.Update(ctx, func(tx *store.Tx) error {
				tx.DeletePending(seen.Key, seen.Record)
				return nil
			})
		}
	}
}

// markOverdue records a call without a result. It stays pending, so that a late result is recorded with its approval.
func (g *Governor) markOverdue(tx *store.Tx, pending *pendingCall) error {
	if pending.Overdue { // another process was faster
		return nil
	}

	const reason = "no result of a tool call was reported for a long time"
	if err := g.finishUnreported(tx, pending, store.ResultUnknown, reason); err != nil {
		return err
	}
	pending.Overdue = true
	pending.save(tx)
	return nil
}
