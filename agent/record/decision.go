package record

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
)

// ErrOvertaken means that an attempt must be decided again. An equal one has just joined the first integration's call,
// or a parallel one has used the rest of the budget.
var ErrOvertaken = errors.New("another call has already used the approval or the budget")

// StoreToolCall stores an attempt and all that follows from its verdict in one transaction, unless the store has its
// call already: from another integration, or from an earlier attempt with the same decision. approvalID is the id under
// which the call awaits approval, or "". A denial is on disk when it returns.
//
// The error may match [ErrOvertaken], [outbox.ErrFull] or an error of [store.Store.Update].
func (r *Recorder) StoreToolCall(ctx context.Context, att *Attempt, verdict effect.Verdict, approvalID string) error {
	keys := r.keysOf(att.Call)
	return r.home.Store.Update(ctx, func(tx *store.Tx) error {
		return r.storeUnlessKnown(tx, att, keys, decision{verdict: verdict, approvalID: approvalID})
	})
}

// Store is [Recorder.StoreToolCall] for a call that no integration repeats by its id.
func (r *Recorder) Store(ctx context.Context, att *Attempt, verdict effect.Verdict) error {
	return r.home.Store.Update(ctx, func(tx *store.Tx) error { return r.storeAttempt(tx, att, verdict) })
}

func (r *Recorder) storeUnlessKnown(tx *store.Tx, att *Attempt, keys callKeys, decided decision) error {
	first := r.findFirstIntegration(tx, att)
	if att.Shares != "" && (first == nil || first.Record != att.Shares) {
		return ErrOvertaken
	}
	if first != nil {
		if decided.verdict == effect.Allow && !att.Pending.InLedger() {
			join(tx, first, att, keys)
			return r.countCall(tx, att)
		}
		if err := r.takeOver(tx, first, att.Call); err != nil {
			return err
		}
	}

	if att.Call.ID != "" {
		if isRepeat(tx, att, tx.Response(keys.question), decided) {
			// The process that stored the denial may have been killed before its sync.
			if decided.verdict == effect.Deny {
				tx.Sync()
			}
			return nil
		}
		tx.PutResponse(keys.question, store.Response{Record: att.Line.ID, Summary: decided.summary()})
	}
	return r.storeAttempt(tx, att, decided.verdict)
}

// storeAttempt logs an attempt. A denial goes to the outbox, and any other call becomes pending.
func (r *Recorder) storeAttempt(tx *store.Tx, att *Attempt, verdict effect.Verdict) error {
	if att.hasRequest(tx) {
		return r.storeFurtherAttempt(tx, att)
	}

	att.log(tx)
	if err := r.closeUnused(tx, att); err != nil {
		return err
	}
	if verdict == effect.Deny {
		return r.addDenial(tx, att, att.denialItem)
	}

	if err := r.countCall(tx, att); err != nil {
		return err
	}
	att.Pending.save(tx)
	att.keepAsEarlier(tx, att.Line.ID)
	return outbox.CheckRoom(tx)
}

// hasRequest reports whether an earlier attempt has requested the approval that this one waits for.
func (att *Attempt) hasRequest(tx *store.Tx) bool {
	// If the ledger names this attempt already, the log must have it.
	return att.Awaits != nil && !att.Refused && att.Awaits.IsSent(tx)
}

// storeFurtherAttempt stores an attempt whose approval is requested already. The first one in each session is recorded
// as a denial. The others only poll, and need no record.
func (r *Recorder) storeFurtherAttempt(tx *store.Tx, att *Attempt) error {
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
	att.log(tx)

	return r.addDenial(tx, att, func(*store.Tx) *store.Item {
		return att.Pending.item(store.ItemDenied, att.furtherStep(awaits))
	})
}

// furtherStep returns the step of an attempt that waits for another session's request. It suspends the session, so the
// region does not evaluate it, and notifies nobody. It has no attachments, which an erasure would have to find.
func (att *Attempt) furtherStep(awaits string) store.Step {
	data := att.denied()
	data.To = outbox.StateSuspended
	data.Reason = "a call is pending an approval that another session requested"
	data.Meta.Awaits = awaits

	data.Input = att.privateInput()
	data.Directories = nil
	data.Attachments = nil
	data.Meta.Conversation = nil
	data.Meta.Key = nil
	data.Meta.Record = settings.RecordDigest
	return data.Step()
}

func (att *Attempt) log(tx *store.Tx) {
	att.Line.Micros = cmp.Or(att.Line.Micros, time.Since(att.Began).Microseconds())
	tx.Log(att.Line)
}

// Limits of the denials that a turn remembers for the next session.
const (
	denialsKept    = 8
	denialBytesMax = 400
)

// addDenial adds a call that a rule has denied to the outbox. It calls newItem only if the call needs a record.
func (r *Recorder) addDenial(tx *store.Tx, att *Attempt, newItem func(*store.Tx) *store.Item) error {
	turn := tx.Turn(att.Call.Session)
	turn.Denied++
	reason := format.Truncate(att.Ruling.Message, denialBytesMax)
	turn.Denials = append(turn.Denials, store.Denial{Tool: att.Call.Tool, Rule: att.Ruling.Rule, Reason: reason})
	turn.Denials = turn.Denials[max(len(turn.Denials)-denialsKept, 0):]

	// The region has denied the call's step, and that entry is its record.
	if att.Line.Overruled != nil && att.inDoubt == "" {
		tx.PutTurn(turn)
		tx.Sync()
		return nil
	}
	return r.home.Outbox().Add(tx, turn, newItem(tx))
}

// denialItem returns the record of a call that did not run.
func (att *Attempt) denialItem(tx *store.Tx) *store.Item {
	if att.Awaits != nil {
		id, step := att.Awaits.Queue(tx, att.denied())
		item := att.Pending.item(store.ItemDenied, step)
		item.Request = id
		return item
	}

	data := att.denied()
	if att.inDoubt != "" {
		data.To = outbox.StateSuspended
		data.Reason = "the region did not confirm a call, so it did not run"

		item := att.Pending.item(store.ItemInDoubt, data.Step())
		item.Session = att.inDoubt
		return item
	}

	// If the region's rules let the step pass, it would look like a call that runs, and count toward limits.
	if att.Ruling.Shared != effect.Deny {
		data.To = outbox.StateSuspended
		data.Reason = "the agent's machine denied a call"
	}
	return att.Pending.item(store.ItemDenied, data.Step())
}

func (r *Recorder) closeUnused(tx *store.Tx, att *Attempt) error {
	for _, session := range att.unusedSessions {
		if err := r.home.Outbox().CloseSession(tx, tx.Turn(att.Call.Session), session.agent, session.id); err != nil {
			return err
		}
	}
	return nil
}
