package record

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/internal/durable"
)

// Session is the conversation or run whose turn ends; see [policy.Call].
type Session struct {
	Agent, ID, Dir string
	Refused        RefusalFinder // may be nil

	owner string // if set, only the calls of this process end; see [Recorder.OwnCalls]
}

// RefusalFinder finds out why a call has no result, for agents that do not report refusals. It receives
// [policy.Call.Transcript] and [policy.Call.ID], and returns [store.ResultRefused], [store.ResultBlocked], or
// [store.ResultUnknown] for a call that was interrupted. It returns "" if the call may still be running.
type RefusalFinder func(transcript, id string) string

// End ends the turn of a session, and records its calls that have no result. It writes its error to the log.
func (r *Recorder) End(ctx context.Context, session Session) error {
	event := &policy.Call{Agent: session.Agent, Session: session.ID, Event: "end of a turn"}
	return r.RunLogged(ctx, event, func(ctx context.Context) error { return r.endTurn(ctx, session) })
}

// endTurn records the session's pending tool calls as unreported, and closes its turn.
func (r *Recorder) endTurn(ctx context.Context, session Session) error {
	var rows []store.Pending
	if err := r.home.Store.View(func(tx *store.Tx) { rows = tx.PendingIn(session.ID) }); err != nil {
		return err
	}
	for _, pending := range decodeToolCalls(rows) {
		if session.owner != "" && pending.Owner != session.owner {
			continue
		}
		result, reason, _ := pending.inferResult(session.Refused)
		if err := r.resolveUnreported(ctx, pending, result, reason); err != nil {
			return err
		}
	}
	return r.closeTurn(ctx, session)
}

// NextTurn ends the turn of a session, but leaves its running calls alone. It writes its error to the log.
func (r *Recorder) NextTurn(ctx context.Context, session Session) error {
	event := &policy.Call{Agent: session.Agent, Session: session.ID, Event: "prompt"}
	return r.RunLogged(ctx, event, func(ctx context.Context) error { return r.closeTurn(ctx, session) })
}

// closeTurn stores the summary of a session's turn, ends the turn, and submits the outbox. An empty turn stays open.
func (r *Recorder) closeTurn(ctx context.Context, session Session) error {
	project := settings.ProjectOf(session.Dir)
	err := r.home.Store.Update(ctx, func(tx *store.Tx) error {
		turn := tx.Turn(session.ID)
		if turn.IsEmpty() && turn.Allowed == 0 {
			return nil
		}
		tx.PutTurnSummary(&store.TurnSummary{Project: project, At: store.FormatTime(time.Now()), Denials: turn.Denials})
		return r.home.Outbox().EndTurn(tx, turn)
	})
	if err != nil {
		return err
	}
	return r.home.Outbox().SubmitNow(ctx)
}

// updateIfPending reloads a call in a transaction and passes it to change, unless it has been recorded since it was
// read.
func (r *Recorder) updateIfPending(
	ctx context.Context, seen *Pending, change func(*store.Tx, *Pending) error,
) error {
	return r.home.Store.Update(ctx, func(tx *store.Tx) error {
		pending := readPending(tx, seen.Key, seen.Record)
		if pending == nil {
			return nil
		}
		return change(tx, pending)
	})
}

// resolveUnreported ends a pending call whose result will not be reported.
func (r *Recorder) resolveUnreported(ctx context.Context, seen *Pending, result, reason string) error {
	return r.updateIfPending(ctx, seen, func(tx *store.Tx, pending *Pending) error {
		if pending.Overdue { // it has its record
			tx.DeletePending(pending.Key, pending.Record)
			return nil
		}
		return r.completeUnreported(tx, pending, result, reason)
	})
}

// ResolveRefused records the calls that were refused or interrupted without a report. Otherwise they seem to wait until
// the end of their turn. It also records the denials that a fault has kept out of the store.
func (r *Recorder) ResolveRefused(ctx context.Context, findRefusal RefusalFinder) error {
	r.StoreLateDenials(ctx)
	calls, err := r.pendingToolCalls()
	if err != nil {
		return err
	}

	for _, pending := range calls {
		result, reason, hasEnded := pending.inferResult(findRefusal)
		if !hasEnded {
			continue
		}
		if err := r.resolveUnreported(ctx, pending, result, reason); err != nil {
			return err
		}
		if err := r.home.Outbox().SubmitNow(ctx); err != nil {
			return err
		}
	}
	return nil
}

// OwnCalls marks this process as the owner of its calls, because no other can report their results. It takes a file
// lock, whose name each pending call stores. If the process is killed, [Recorder.EndAbandoned] records those calls.
// Call OwnCalls before the first call, and close the file after the last End.
func (r *Recorder) OwnCalls(ctx context.Context) (*os.File, error) {
	r.owner = "owner-" + store.NewID() + ".lock"

	// Lock the file under a temporary name, or another process could find it unlocked and treat it as abandoned.
	lock, err := durable.Lock(ctx, r.home.Path(r.owner+".new"), 0)
	if err != nil {
		return nil, err
	}
	if err := os.Rename(lock.Name(), r.home.Path(r.owner)); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return lock, nil
}

// EndAbandoned records the calls whose owner has ended. After an error, the owner's file stays, so the next attempt
// finds them again.
func (r *Recorder) EndAbandoned(ctx context.Context) {
	for _, path := range r.home.Glob("owner-*.lock") {
		lock, err := durable.Lock(ctx, path, 0)
		if err != nil {
			continue // the owner still runs
		}
		if err := r.endCallsOf(ctx, filepath.Base(path)); err == nil {
			_ = os.Remove(path)
		}
		_ = lock.Close()
	}
}

// endCallsOf records the pending tool calls of an owner process, and ends their turns.
func (r *Recorder) endCallsOf(ctx context.Context, owner string) error {
	calls, err := r.pendingToolCalls()
	for _, pending := range calls {
		if pending.Owner == owner {
			endErr := r.End(ctx, Session{Agent: pending.Data.Meta.CLI, ID: pending.CLI, owner: owner})
			err = errors.Join(err, endErr)
		}
	}
	return err
}

// Limits of the wait for a result; see [Recorder.StoreOverdue].
const (
	OverdueAfter = 30 * time.Minute   // few calls run longer
	OverdueKept  = 7 * 24 * time.Hour // then no result is expected any more
)

// StoreOverdue records the calls that have had no result for [OverdueAfter], and forgets recorded ones after
// [OverdueKept]. If an agent CLI is killed, for example by its own call, it reports neither the result nor the end of
// its turn. After an error, the next run finds the call again.
func (r *Recorder) StoreOverdue(ctx context.Context, now time.Time) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()

	calls, _ := r.pendingToolCalls()
	for _, seen := range calls {
		began, _ := time.Parse(store.TimeLayout, seen.At) // an invalid time is long ago
		age := now.Sub(began).Abs()
		hasRecord := seen.Overdue || seen.InLedger()

		switch {
		case !hasRecord && age > OverdueAfter:
			_ = r.updateIfPending(ctx, seen, r.markOverdue)
		case hasRecord && age > OverdueKept:
			_ = r.home.Store.Update(ctx, func(tx *store.Tx) error {
				tx.DeletePending(seen.Key, seen.Record)
				return nil
			})
		}
	}
}

// markOverdue records a call without a result. It stays pending, so that a late result is recorded with its approval.
func (r *Recorder) markOverdue(tx *store.Tx, pending *Pending) error {
	if pending.Overdue { // another process was faster
		return nil
	}

	const reason = "timed out waiting for the result of a tool call"
	if err := r.completeUnreported(tx, pending, store.ResultUnknown, reason); err != nil {
		return err
	}
	pending.Overdue = true
	pending.save(tx)
	return nil
}

// EndPending records each pending tool call with the result unknown. Any result that the call reports later is ignored.
// Call it before the home changes regions, so that the new region receives no earlier calls. The error may match
// [outbox.ErrFull].
func (r *Recorder) EndPending(ctx context.Context) error {
	const reason = "a change of region began before a tool call reported its result"

	return r.home.Store.Update(ctx, func(tx *store.Tx) error {
		for _, pending := range decodeToolCalls(tx.AllPending()) {
			tx.PutResponse(endedKey(pending.CLI, pending.Key), store.Response{Record: pending.Record})

			if pending.Overdue { // it has its record
				tx.DeletePending(pending.Key, pending.Record)
			} else if err := r.completeUnreported(tx, pending, store.ResultUnknown, reason); err != nil {
				return err
			}
		}
		return nil
	})
}
