package record

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
)

// ErrOvertaken means that an attempt must be decided again. A concurrent attempt has joined the first integration's
// call before it, or has used the rest of the budget.
var ErrOvertaken = errors.New("another call has already used the approval or the budget")

// StoreToolCall stores an attempt in one transaction: its log line, and its denial or pending call. It adds no second
// record if another integration, or an earlier attempt with the same decision, has stored the call. approvalID is the
// ID under which the call awaits approval, or "". A denial is on disk when it returns.
//
// The error may match [ErrOvertaken], [outbox.ErrFull] or an error of [store.Store.Update].
func (r *Recorder) StoreToolCall(ctx context.Context, att *Attempt, verdict effect.Verdict, approvalID string) error {
	keys := r.dedupKeysOf(att.Call)
	return r.home.Store.Update(ctx, func(tx *store.Tx) error {
		return r.storeUnlessDuplicate(tx, att, keys, decision{verdict: verdict, approvalID: approvalID})
	})
}

// Store is [Recorder.StoreToolCall] for a call that no integration repeats by its ID.
func (r *Recorder) Store(ctx context.Context, att *Attempt, verdict effect.Verdict) error {
	return r.home.Store.Update(ctx, func(tx *store.Tx) error { return r.storeAttempt(tx, att, verdict) })
}

// storeUnlessDuplicate stores an attempt, unless another integration or an earlier attempt has already recorded its
// call.
func (r *Recorder) storeUnlessDuplicate(tx *store.Tx, att *Attempt, keys dedupKeys, decided decision) error {
	first := r.findFirstIntegration(tx, att)
	// The attempt relies on the approval of another integration's call, which is no longer available to it.
	if att.SharedRecord != "" && (first == nil || first.Record != att.SharedRecord) {
		return ErrOvertaken
	}
	if first == nil {
		first = findGatewayCallByID(tx, att.Call)
	}

	// An allowed call shares the first integration's record, unless it already has its own step in the ledger.
	if first != nil {
		if decided.verdict == effect.Allow && !att.Pending.InLedger() {
			if err := r.countCall(tx, att, first); err != nil {
				return err
			}
			r.notePayment(tx, att, first)
			mergeIntoFirst(tx, first, att, keys)
			return nil
		}
		if err := r.supersedeGatewayCall(tx, first, att.Call); err != nil {
			return err
		}
	}

	if att.Call.ID != "" {
		if isRepeat(tx, att, tx.Response(keys.attempt), decided) {
			// The process that stored the denial may have been killed before its sync.
			if decided.verdict == effect.Deny {
				tx.Sync()
			}
			return nil
		}
		tx.PutResponse(keys.attempt, store.Response{Record: att.Line.ID, Summary: decided.summary()})
	}

	if decided.verdict != effect.Deny {
		if err := r.countCall(tx, att, first); err != nil {
			return err
		}
	}
	return r.storeAttempt(tx, att, decided.verdict)
}

// storeAttempt logs an attempt. A denial goes to the outbox, and any other call becomes pending.
func (r *Recorder) storeAttempt(tx *store.Tx, att *Attempt, verdict effect.Verdict) error {
	if att.isAlreadyRequested(tx) {
		return r.storeAlreadyRequested(tx, att)
	}

	att.writeLogLine(tx)
	if err := r.closeUnusedSessions(tx, att); err != nil {
		return err
	}
	if verdict == effect.Deny {
		if err := r.prepareRepeatRequest(tx, att); err != nil {
			return err
		}
		return r.addDenial(tx, att, att.denialItem)
	}

	if att.Call.Event == policy.EventGateway {
		att.forgetOverdueWithSameID(tx)
	}
	r.notePayment(tx, att, att.Pending)
	att.Pending.save(tx)
	att.addToEarlierCalls(tx, att.Line.ID)
	return outbox.CheckRoom(tx)
}

// forgetOverdueWithSameID forgets the agent's overdue calls with the ID of the attempt. A model may reuse an ID, and
// the gateway matches a result by its ID alone. So a repeated result of the new call would complete the old one.
func (att *Attempt) forgetOverdueWithSameID(tx *store.Tx) {
	for _, older := range pendingWithSameKey(tx, att.Call) {
		if older.Overdue && older.Agent == att.Pending.Agent {
			older.forget(tx)
		}
	}
}

// isAlreadyRequested reports whether an earlier attempt has requested the approval that this one waits for.
func (att *Attempt) isAlreadyRequested(tx *store.Tx) bool {
	// An attempt whose step the region has refused is in the ledger, so it needs its own log line.
	return att.Awaits != nil && !att.Refused && att.Awaits.IsSent(tx)
}

// storeAlreadyRequested stores an attempt whose approval is already requested. The first one in each session is
// recorded as a denial. The others only poll, and need no record.
func (r *Recorder) storeAlreadyRequested(tx *store.Tx, att *Attempt) error {
	if !att.Awaits.AddSession(tx) {
		tx.Sync() // the process that stored the request may have been killed before its sync
		return nil
	}

	// The person's decision belongs to the line of the request, so this line must not wait for it too.
	line := att.Line
	awaits := line.Awaits
	line.Awaits = ""
	line.Message = strings.TrimSpace(line.Message + " Another session has requested approval " + line.PendingID + ".")
	att.MarkDenied()
	att.writeLogLine(tx)

	return r.addDenial(tx, att, func(*store.Tx) *store.Item {
		return att.Pending.outboxItem(store.ItemDenied, att.alreadyRequestedStep(awaits))
	})
}

// alreadyRequestedStep returns the step of an attempt that waits for another session's request. It suspends the
// session, so the region does not evaluate it, and notifies nobody. It has no attachments, which an erasure would have
// to find.
func (att *Attempt) alreadyRequestedStep(awaits string) store.Step {
	data := att.deniedStepData()
	data.To = outbox.StateSuspended
	data.Reason = "a call is pending an approval that another session requested"
	data.Meta.Awaits = awaits

	data.Input = att.privateInputDigest()
	data.Directories = nil
	data.Attachments = nil
	data.Meta.Conversation = nil
	data.Meta.Key = nil
	data.Meta.Record = settings.RecordDigest
	return data.Step()
}

// writeLogLine adds the attempt's line to the log, with the time that the decision took.
func (att *Attempt) writeLogLine(tx *store.Tx) {
	att.Line.Micros = cmp.Or(att.Line.Micros, time.Since(att.Began).Microseconds())
	tx.Log(att.Line)
}

// Limits of the denials that a turn remembers for the next session.
const (
	turnDenialsMax = 8
	denialBytesMax = 400
)

// addDenial counts a denial in its turn, and adds its record to the outbox. It calls newItem only if the ledger does
// not have the denial yet.
func (r *Recorder) addDenial(tx *store.Tx, att *Attempt, newItem func(*store.Tx) *store.Item) error {
	turn := tx.Turn(att.Call.Session)
	turn.Denied++
	reason := format.Truncate(att.Ruling.Message, denialBytesMax)
	turn.Denials = append(turn.Denials, store.Denial{Tool: att.Call.Tool, Rule: att.Ruling.Rule, Reason: reason})
	turn.Denials = turn.Denials[max(len(turn.Denials)-turnDenialsMax, 0):]

	// The region has denied the call's step, and that entry is its record.
	if att.Line.Overruled != nil && att.inDoubtSession == "" {
		tx.PutTurn(turn)
		tx.Sync()
		return nil
	}
	return r.home.Outbox().Add(tx, turn, newItem(tx))
}

// denialItem returns the outbox item of a denied call: its approval request if it waits for one, or else the denial.
func (att *Attempt) denialItem(tx *store.Tx) *store.Item {
	if att.Awaits != nil {
		id, step := att.Awaits.Queue(tx, att.deniedStepData())
		item := att.Pending.outboxItem(store.ItemDenied, step)
		item.Request = id
		return item
	}

	data := att.deniedStepData()
	// The ledger may have a step that allows the call, so the same session must show that it did not run.
	if att.inDoubtSession != "" {
		data.To = outbox.StateSuspended
		data.Reason = "the region did not confirm a call, so it did not run"

		item := att.Pending.outboxItem(store.ItemInDoubt, data.Step())
		item.Session = att.inDoubtSession
		return item
	}

	// If the region's rules let the step pass, it would look like a call that runs, and count toward limits.
	if att.Ruling.Shared != effect.Deny {
		data.To = outbox.StateSuspended
		data.Reason = "the agent's machine denied a call"
	}
	return att.Pending.outboxItem(store.ItemDenied, data.Step())
}

// closeUnusedSessions closes the ledger sessions that were passed to [Attempt.AbandonSession].
func (r *Recorder) closeUnusedSessions(tx *store.Tx, att *Attempt) error {
	for _, session := range att.unusedSessions {
		if err := r.home.Outbox().CloseSession(tx, tx.Turn(att.Call.Session), session.agent, session.id); err != nil {
			return err
		}
	}
	return nil
}
