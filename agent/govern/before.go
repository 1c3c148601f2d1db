package govern

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
)

// attempt is one question about a call, on its way to an answer.
type attempt struct {
	call    *Call
	ruled   *RuleDecision
	line    *store.LogLine // first line in the log
	pending *pendingCall   // has the call's first step, also if the call is denied
	began   time.Time

	inquiry             // only if a rule asks or has a limit
	canClick       bool // the integration can ask a person, and the agent is attended
	refused        bool // the ledger has a step of the attempt that did not let it run
	unusedSessions []unusedSession
	overBudget     bool
	shares         string // record of the first integration's call, whose approval or count covers this attempt
}

// Before decides whether a call may run. It returns no error: a fault is a denial that says what to do, unless the call
// only reads. A denial is on disk when Before returns. Any other call is recorded by [Governor.After] or
// [Governor.End].
//
// A call that waits for a person is recorded once, however often and under whatever ids it is repeated.
//
// Any other repeat, with the same id and input, gets the same answer and is not recorded again. If the answer has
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

	unlock, err := current.lockConversation(ctx, call)
	att := current.newAttempt(withDeclaration(current.Tools(), call), began)
	if err != nil {
		return current.afterFault(ctx, att, err)
	}
	defer unlock()

	if call.Rejected {
		return current.reject(ctx, att)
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
		decision = g.deliver(ctx, att, decision)
	}
	decision.advise(falseAlarmHint)
	if g.keepExcerpt(att) {
		decision.advise(reportHint)
	}
	if policy, _ := g.PolicyOrDefault(); len(g.Unsigned(policy)) > 0 {
		decision.advise(unsignedHint)
	}
	return decision
}

// unsignedHint explains why a call is stopped in the mode observe, or by a rule whose removal is not signed.
const unsignedHint = "Also tell the user that changes of bizra's rules or settings wait for their signature: " +
	"`bizra status` shows them."

// answerOnce decides about a call, and stores all that follows from the answer in one transaction.
func (g *Governor) answerOnce(ctx context.Context, att *attempt) (Decision, error) {
	// An approval or a limit is used in the region, outside of the transaction. A repeat must wait for that, or it
	// would use it again.
	if len(att.ruled.regionalRules()) > 0 && att.call.ID != "" {
		lock, err := g.lockCall(ctx, att.call)
		if err != nil {
			return Decision{}, err
		}
		defer lock.Close()
	}

	for {
		decision, err := g.decideAndStore(ctx, att)
		if !errors.Is(err, errOvertaken) {
			return decision, err
		}
		att.shares = ""
	}
}

// errOvertaken ends the transaction of an attempt that must be decided again. An equal one has just joined the first
// integration's call, or a parallel one has used the rest of the budget.
var errOvertaken = errors.New("another call has taken the approval or the budget")

func (g *Governor) decideAndStore(ctx context.Context, att *attempt) (Decision, error) {
	if err := g.checkBudget(att); err != nil {
		return Decision{}, err
	}

	decision, err := g.enforce(ctx, att)
	if err != nil {
		return decision, err
	}

	keys := g.keysOf(att.call)
	err = g.Store.Update(ctx, func(tx *store.Tx) error { return g.storeAnswer(tx, att, keys, decision) })
	if err == nil && att.pending.inLedger() {
		g.approved.add(att.call, att.pending)
	}
	return decision, err
}

// storeAnswer stores an attempt, unless the store has its call already: from another integration, or from an earlier
// attempt with the same answer.
func (g *Governor) storeAnswer(tx *store.Tx, att *attempt, keys callKeys, decision Decision) error {
	first := g.findFirstIntegration(tx, att)
	if att.shares != "" && (first == nil || first.Record != att.shares) {
		return errOvertaken
	}
	if first != nil {
		if decision.Verdict == effect.Allow && !att.pending.inLedger() {
			join(tx, first, att, keys)
			return g.countCall(tx, att)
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
	if att.waits && att.isOnlyPolling(tx) {
		tx.Sync() // the process that stored the request may have been killed before its sync
		return nil
	}

	att.log(tx)
	if err := g.closeUnused(tx, att); err != nil {
		return err
	}
	if verdict == effect.Deny {
		return g.addDenial(tx, att)
	}

	if err := g.countCall(tx, att); err != nil {
		return err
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
	reason := format.Truncate(att.ruled.Message, denialBytesMax)
	turn.Denials = append(turn.Denials, store.Denial{Tool: att.call.Tool, Rule: att.ruled.Rule, Reason: reason})
	turn.Denials = turn.Denials[max(len(turn.Denials)-denialsKept, 0):]

	// The region has denied the call's step, and that entry is its record.
	if att.line.Overruled != nil {
		tx.PutTurn(turn)
		tx.Sync()
		return nil
	}
	return g.Outbox().Add(tx, turn, att.denialItem(tx))
}

// denialItem returns the record of a call that did not run.
func (att *attempt) denialItem(tx *store.Tx) *store.Item {
	if att.waits {
		return att.requestItem(tx)
	}

	// If the region's rules let the step pass, it would look like a call that runs, and count toward limits.
	data := att.denied()
	if att.ruled.Shared != effect.Deny {
		data.To = outbox.StateSuspended
		data.Reason = "the agent's machine denied a call"
	}
	return att.pending.item(store.ItemDenied, data.Step())
}

func (g *Governor) closeUnused(tx *store.Tx, att *attempt) error {
	for _, session := range att.unusedSessions {
		if err := g.Outbox().CloseSession(tx, tx.Turn(att.call.Session), session.agent, session.id); err != nil {
			return err
		}
	}
	return nil
}

// storeAndDeliver records the denial of a call that no integration repeats by its id.
func (g *Governor) storeAndDeliver(ctx context.Context, att *attempt, denial Decision) (Decision, error) {
	err := g.Store.Update(ctx, func(tx *store.Tx) error { return g.storeAttempt(tx, att, effect.Deny) })
	if err != nil {
		return denial, err
	}
	return g.deliver(ctx, att, denial), nil
}
