package govern

import (
	"cmp"
	"context"
	"time"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/service/approval"
	"github.com/bizra/bizra/service/outbox"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/service/store"
)

// attempt is one question about a call, on its way to an answer.
type attempt struct {
	call    *Call
	ruled   *RuleDecision
	line    *store.LogLine // first line in the log
	pending *pendingCall   // has the call's first step, also if the call is denied
	began   time.Time
}

// Before decides whether a call may run. It returns no error: a fault is a denial that says what to do, unless the call
// only reads. A denial is on disk when Before returns. Any other call is recorded by [Governor.After] or
// [Governor.End].
//
// A repeat of a call, with the same id and input, gets the same answer and is not recorded again. If the answer has
// changed, for example because a person has approved the call, the repeat is a new attempt. A signed approval is used
// once for a call and its repeats. It covers the repeats that reach the same Governor before the result does. A call
// that is asked about again after it was recorded may run again, and is recorded again.
func (g *Governor) Before(ctx context.Context, call *Call) Decision {
	began := time.Now()
	if err := call.check(); err != nil {
		return Decision{Verdict: effect.Deny, Reason: "bizra cannot read this call: " + err.Error()}
	}

	current, err := g.currentFor(ctx, call.Agent)
	if err != nil {
		return WithoutHome(call, g.Dir, err)
	}

	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()

	att := current.newAttempt(withDeclaration(current.Tools(), call), began)
	if call.Rejected {
		return current.reject(ctx, att)
	}

	// Two calls at once must not both find that they are the first, so such a call is judged again under a lock.
	if att.ruled.readEarlier {
		lock, err := current.lockConversation(ctx, call.Session)
		if err != nil {
			return current.afterFault(ctx, att, err)
		}
		defer lock.Close()
		att = current.newAttempt(att.call, began)
	}

	current.storeLateDenials(ctx)
	decision := current.before(ctx, att)
	decision.Rule = att.ruled.Rule
	decision.Effects = att.ruled.Effects
	return decision
}

// newAttempt judges a tool call by the rules. It stores nothing.
func (g *Governor) newAttempt(call *Call, began time.Time) *attempt {
	line, ruled := g.judge(call, began)
	line.Observed = g.Config.Mode == settings.Observe && ruled.Verdict != effect.Allow

	// A person must not sign what they cannot read.
	needsSignature := ruled.Verdict == effect.Ask && !call.CanAsk && !line.Observed
	if needsSignature && len(call.Input.Canonical()) > approval.ReadableMax {
		line.Decision = effect.Deny
	}

	att := &attempt{call: call, ruled: ruled, line: line, began: began}
	att.pending = g.newPendingCall(att)
	return att
}

func (g *Governor) before(ctx context.Context, att *attempt) Decision {
	// This comes before any approval is used, and before a repeat gets its earlier answer.
	// A call that a rule denies is recorded as such, as long as the agent leaves room for the others.
	refused := g.Outbox().CheckAdmitted(ctx, att.pending.Agent)
	if refused != nil && (att.ruled.Verdict != effect.Deny || g.Outbox().RoomFor(att.call.Agent) != nil) {
		g.recordNotAdmitted(ctx, att, refused)
		return Decision{
			Verdict: effect.Deny,
			Reason:  "bizra cannot record this call, so it may not run. Tell the user: " + refused.Error(),
			Warning: "bizra denies all calls of this agent: " + refused.Error(),
		}
	}

	// The region may confirm or end a false alarm, so the call is judged again.
	falseAlarmHint := ""
	if refused == nil && len(att.ruled.secrets) > 0 {
		falseAlarmHint = g.settleFalseAlarms(ctx, att.call, att.ruled.secrets, att.line.Command)
		*att = *g.newAttempt(att.call, att.began)
	}

	decision, err := g.answerOnce(ctx, att)
	if err != nil {
		return g.afterFault(ctx, att, err)
	}
	if decision.Verdict == effect.Allow {
		return decision
	}

	if decision.Verdict == effect.Deny {
		_ = g.Outbox().SubmitNow(ctx) // `bizra status` shows waiting items
	}
	decision.Reason += falseAlarmHint
	if policy, _ := g.PolicyOrDefault(); len(g.Unsigned(policy)) > 0 {
		decision.Reason += unsignedHint
	}
	return decision
}

// unsignedHint explains why a call is stopped in the mode observe, or by a rule whose removal is not signed.
const unsignedHint = " Also tell the user that changes of bizra's rules or settings wait for their signature: " +
	"`bizra status` shows them."

// answerOnce decides about a call, and stores all that follows from the answer in one transaction.
func (g *Governor) answerOnce(ctx context.Context, att *attempt) (Decision, error) {
	// An approval is used in the region, outside of the transaction. A repeat must wait for that, or it would find the
	// approval spent.
	if att.ruled.Verdict == effect.Ask && att.call.ID != "" {
		lock, err := g.lockCall(ctx, att.call)
		if err != nil {
			return Decision{}, err
		}
		defer lock.Close()
	}

	decision, err := g.enforce(ctx, att)
	if err != nil {
		return decision, err
	}

	keys := g.keysOf(att.call)
	err = g.Store.Update(ctx, func(tx *store.Tx) error { return g.storeAnswer(tx, att, keys, decision) })
	if err == nil && att.pending.usedApproval() {
		g.approved.add(att.call, att.pending)
	}
	return decision, err
}

// storeAnswer stores an attempt, unless the store has its call already: from another integration, or from an earlier
// attempt with the same answer.
func (g *Governor) storeAnswer(tx *store.Tx, att *attempt, keys callKeys, decision Decision) error {
	if first := g.findFirstIntegration(tx, att); first != nil {
		if decision.Verdict == effect.Allow && !att.pending.usedApproval() {
			join(tx, first, att, keys)
			return nil
		}
		if err := g.takeOver(tx, first, att.call); err != nil {
			return err
		}
	}

	if att.call.ID != "" {
		if isRepeat(tx, att, tx.Answer(keys.question), decision) {
			// The process that stored the denial may have been killed before its sync.
			if decision.Verdict == effect.Deny {
				tx.Sync()
			}
			return nil
		}
		tx.PutAnswer(keys.question, store.Answer{Record: att.line.ID, Said: decision.summary()})
	}
	return g.storeAttempt(tx, att, decision.Verdict)
}

// storeAttempt logs an attempt. A denial goes to the outbox, and any other call becomes pending.
func (g *Governor) storeAttempt(tx *store.Tx, att *attempt, verdict effect.Verdict) error {
	att.log(tx)
	if verdict == effect.Deny {
		return g.addDenial(tx, att)
	}

	att.pending.save(tx)
	att.keepAsEarlier(tx, att.line.ID)
	return outbox.CheckRoom(tx)
}

func (att *attempt) log(tx *store.Tx) {
	att.line.Micros = cmp.Or(att.line.Micros, time.Since(att.began).Microseconds())
	tx.Log(att.line)
}

// Limits of the denials that a turn remembers for the next session.
const (
	denialsKept    = 8
	denialBytesMax = 400
)

// addDenial adds a call that a rule has denied to the outbox.
func (g *Governor) addDenial(tx *store.Tx, att *attempt) error {
	turn := tx.Turn(att.call.Session)
	turn.Denied++
	reason := format.Clip(att.ruled.Message, denialBytesMax)
	turn.Denials = append(turn.Denials, store.Denial{Tool: att.call.Tool, Rule: att.ruled.Rule, Reason: reason})
	turn.Denials = turn.Denials[max(len(turn.Denials)-denialsKept, 0):]

	return g.Outbox().Add(tx, turn, att.pending.item(store.ItemDenied, att.pending.denied()))
}

// reject denies a call that the application has rejected, and ends its approval. Otherwise the model could repeat the
// call, which would then run with the person's signature and without a question to the application.
func (g *Governor) reject(ctx context.Context, att *attempt) Decision {
	denied := Decision{Verdict: effect.Deny, Reason: "The application rejected this call, so it did not run."}

	approvals := g.Approvals()
	rejected := g.newRequest(att)
	for _, waiting := range approvals.WaitingCalls() {
		if !approvals.IsFor(waiting, rejected, att.call.Session) {
			continue
		}
		if err := approvals.Refuse(ctx, waiting); err != nil {
			denied.Warning = Explain(err)
		}
	}
	return denied
}
