package record

import (
	"context"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
)

// Only a result ends a call. The end of a turn, a timeout and a change of region merely decide when its decision is
// sent; see [Recorder.queueDecision]. If they come while the call still runs, that costs one more entry.

// Session is the conversation or run whose turn ends; see [policy.Call].
type Session struct {
	Agent, ID, Dir string
	Refused        RefusalFinder // may be nil
	PerTurn        bool          // as in [policy.Call]; only then does the end of a turn refill the budget
}

// RefusalFinder looks for evidence that a call did not run, for agents that do not report refusals. It receives
// [policy.Call.Transcript] and [policy.Call.ID], and returns [store.ResultRefused], [store.ResultBlocked] or "".
type RefusalFinder func(transcript, id string) string

// End ends the turn of a session, and queues the decisions of its calls that have no result yet. It writes its error to
// the log.
func (r *Recorder) End(ctx context.Context, session Session) error {
	event := &policy.Call{Agent: session.Agent, Session: session.ID, Event: "end of a turn"}
	return r.RunLogged(ctx, event, func(ctx context.Context) error { return r.endTurn(ctx, session) })
}

// endTurn is [Recorder.End] without the deadline and the log.
func (r *Recorder) endTurn(ctx context.Context, session Session) error {
	var rows []store.Pending
	if err := r.home.Store.View(func(tx *store.Tx) { rows = tx.PendingIn(session.ID) }); err != nil {
		return err
	}
	for _, pending := range decodeToolCalls(rows) {
		if err := r.queueRefusalOrDecision(ctx, pending, session.Refused); err != nil {
			return err
		}
	}
	return r.closeTurn(ctx, session)
}

// queueRefusalOrDecision handles a call that has no result at the end of a turn. It records the call's refusal if there
// is evidence of one, and otherwise queues its decision. findRefusal may be nil.
func (r *Recorder) queueRefusalOrDecision(ctx context.Context, seen *Pending, findRefusal RefusalFinder) error {
	// A transcript is slow to read. So it is searched again only if a prompt may have been open the last time.
	isSubagent := seen.Data.Meta.Subagent != ""
	if seen.Interrupted || (seen.TurnEnded && !seen.isPrompted() && !isSubagent) {
		return nil
	}

	refusal := ""
	if findRefusal != nil {
		refusal = findRefusal(seen.Transcript, seen.Call)
	}

	// A subagent's prompt usually outlasts the turn. It waits for the timer, so that a Yes is still one allowed entry.
	if refusal == "" && seen.isPrompted() && isSubagent {
		return nil
	}

	return r.updateIfPending(ctx, seen, func(tx *store.Tx, pending *Pending) error {
		pending.TurnEnded = true
		switch refusal {
		case "":
			return r.queueDecision(tx, pending)
		case store.ResultRefused:
			return r.completeNotRun(tx, pending, refusal, "the user rejected a tool call in the agent CLI")
		default:
			return r.completeNotRun(tx, pending, refusal, "the agent CLI did not run a tool call")
		}
	})
}

// closeTurn stores the summary of a session's turn, ends the turn, and submits the outbox. An empty turn stays open.
func (r *Recorder) closeTurn(ctx context.Context, session Session) error {
	project := settings.ProjectOf(session.Dir)
	err := r.home.Store.Update(ctx, func(tx *store.Tx) error {
		if session.PerTurn {
			tx.PutBudgetUsed(r.budgetKey(session.ID), 0)
		}

		turn := tx.Turn(session.ID)
		if turn.IsEmpty() {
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

// updateIfPending reloads a call in a transaction and passes it to change, unless it has got its result since it was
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

// queueDecision stops waiting for a call's result: it adds the call's first step to the outbox, unless the ledger has
// it already. The step says nothing about a result. The call stays pending, and from now on is like one that was
// submitted ahead: it has a session of its own, in which a result is the second step.
func (r *Recorder) queueDecision(tx *store.Tx, pending *Pending) error {
	if !pending.InLedger() {
		step := pending.decisionStep()
		pending.Agent = settings.AgentIDOnMachine(pending.Agent, r.home.Config.Name)
		pending.Session = r.home.Outbox().SessionPrefix("call") + pending.Record
		pending.Data.Attachments = nil // the region gets them, and may erase them

		turn := tx.Turn(pending.CLI)
		turn.Calls++
		turn.Unknown++
		if err := r.home.Outbox().Add(tx, turn, pending.outboxItem(store.ItemCall, step)); err != nil {
			return err
		}
	}

	pending.Overdue = true
	pending.save(tx)
	return nil
}

// OwnCalls keeps the calls of this process apart from those of others that use the same IDs. Call it before the first
// call.
func (r *Recorder) OwnCalls() { r.owner = store.NewID() }

// Limits of the wait for a result; see [Recorder.StoreOverdue].
const (
	OverdueAfter = 10 * time.Minute   // as long as a second integration can share a receipt
	OverdueKept  = 7 * 24 * time.Hour // then no result is expected any more
	overdueMax   = 1000               // calls that are kept for longer than OverdueAfter
)

// StoreOverdue queues the decisions of the calls that have had no result for [OverdueAfter], because a killed agent
// reports neither a result nor the end of its turn. It keeps the latest [overdueMax] such calls for [OverdueKept], and
// forgets the others. After an error, the next run finds the call again.
func (r *Recorder) StoreOverdue(ctx context.Context, now time.Time) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()

	calls, _ := r.pendingToolCalls()
	overdue := slices.DeleteFunc(calls, func(pending *Pending) bool { return pending.ageAt(now) <= OverdueAfter })

	for i, seen := range overdue {
		isExcess := len(overdue)-i > overdueMax
		switch {
		case !seen.Overdue:
			_ = r.updateIfPending(ctx, seen, r.queueDecision)
		case isExcess || seen.ageAt(now) > OverdueKept:
			_ = r.updateIfPending(ctx, seen, func(tx *store.Tx, pending *Pending) error {
				pending.forget(tx)
				return nil
			})
		}
	}
}

// QueueForOldRegion queues the decision of each pending tool call. A result that the call reports later goes only to
// the log. Call it before the home changes regions, so that the new region receives no earlier calls. The error may
// match [outbox.ErrFull].
func (r *Recorder) QueueForOldRegion(ctx context.Context) error {
	return r.home.Store.Update(ctx, func(tx *store.Tx) error {
		for _, pending := range decodeToolCalls(tx.AllPending()) {
			pending.OtherRegion = true
			if err := r.queueDecision(tx, pending); err != nil {
				return err
			}
		}
		return nil
	})
}
