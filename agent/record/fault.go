package record

import (
	"context"
	"errors"
	"sync"
	"syscall"
	"time"

	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// IsDiskFull reports whether a fault means that the disk has no room.
func IsDiskFull(fault error) bool {
	return errors.Is(fault, syscall.ENOSPC) || errors.Is(fault, syscall.EDQUOT)
}

// ExplainFault describes a fault and how to fix it.
func ExplainFault(fault error) string {
	if IsDiskFull(fault) {
		return "the disk that bizra writes to is full: free up disk space"
	}
	return fault.Error()
}

// StoreFault stores an attempt with the verdict that the agent gets because of a fault. It is best effort: a denial
// that cannot be stored waits in memory for [Recorder.StoreLateDenials]. A call that is never stored leaves a gap; see
// [Recorder.StoreGaps].
func (r *Recorder) StoreFault(ctx context.Context, att *Attempt, verdict effect.Verdict, fault error) {
	if errors.Is(fault, store.ErrNotSynced) { // the store has the attempt
		return
	}
	att.Line.Error = format.Truncate(fault.Error(), store.ErrorMax)

	if verdict == effect.Allow {
		err := r.home.Store.Update(ctx, func(tx *store.Tx) error {
			att.writeLogLine(tx)
			att.Pending.save(tx)
			return nil
		})
		if err != nil { // the decision already has a warning
			store.AddUnrecorded(r.home.Dir, att.Line.Agent, 1)
		}
		return
	}

	// A denial may stay in memory for long, so it keeps only what its record needs, and not the input.
	denied := &Attempt{Line: att.Line, Pending: att.Pending}
	denied.Line.Micros = max(time.Since(att.Began).Microseconds(), 1)
	denied.isCounted = store.AddUnrecorded(r.home.Dir, denied.Line.Agent, 1)
	r.lateDenials.add(denied)
	r.StoreLateDenials(ctx)
}

// lateDenialsMax limits the denials that wait in memory. Further ones leave only a gap.
const lateDenialsMax = 256

// denialQueue holds the calls that were denied because of a fault, until the store works again or the process ends.
type denialQueue struct {
	mu       sync.Mutex
	attempts []*Attempt
}

// add queues attempts, and drops those beyond [lateDenialsMax].
func (q *denialQueue) add(attempts ...*Attempt) {
	q.mu.Lock()
	defer q.mu.Unlock()
	room := lateDenialsMax - len(q.attempts)
	q.attempts = append(q.attempts, attempts[:min(len(attempts), room)]...)
}

func (q *denialQueue) takeAll() []*Attempt {
	q.mu.Lock()
	defer q.mu.Unlock()
	taken := q.attempts
	q.attempts = nil
	return taken
}

// StoreLateDenials stores the denials that wait in memory, until one fails.
func (r *Recorder) StoreLateDenials(ctx context.Context) {
	attempts := r.lateDenials.takeAll()
	for i, att := range attempts {
		err := r.home.Store.Update(ctx, func(tx *store.Tx) error {
			// Another process has left a gap for it, which a record would make false.
			if att.isCounted && store.Unrecorded(r.home.Dir)[settings.AgentName(att.Line.Agent)] == 0 {
				att.Line.Decision = effect.Deny
				tx.Log(att.Line)
				return nil
			}

			err := r.storeFaultDenial(tx, att)
			if errors.Is(err, outbox.ErrFull) {
				return nil // the line in the log is all that can be stored
			}

			tx.AfterCommit(func() { store.AddUnrecorded(r.home.Dir, att.Line.Agent, -1) })
			return err
		})
		if err != nil && !errors.Is(err, store.ErrNotSynced) {
			r.lateDenials.add(attempts[i:]...)
			return
		}
	}

	if len(attempts) > 0 {
		_ = r.home.Outbox().SubmitNow(ctx) // `bizra status` shows waiting items
	}
}

// StoreGaps makes the region report the calls that have no record. For each agent, it skips their serials, and adds a
// record that has the next one. After an error, the next run tries again.
func (r *Recorder) StoreGaps(ctx context.Context) {
	for agent := range store.Unrecorded(r.home.Dir) {
		if r.home.Store.Update(ctx, func(tx *store.Tx) error { return r.storeGap(tx, agent) }) == nil {
			_ = r.home.Outbox().SubmitNow(ctx) // `bizra status` shows waiting items
		}
	}
}

func (r *Recorder) storeGap(tx *store.Tx, agent string) error {
	count := store.Unrecorded(r.home.Dir)[agent] // another process may have been faster
	if count <= 0 {
		return nil
	}

	agentID := r.home.AgentID(agent)
	tx.SkipSerials(agentID, count)
	tx.AfterCommit(func() { store.AddUnrecorded(r.home.Dir, agent, -count) })

	turn := tx.Turn("unrecorded " + agent)
	data := outbox.StepData{To: outbox.StateSuspended, Reason: "the guard failed to record some calls"}
	item := &store.Item{Kind: store.ItemWithheld, Agent: agentID, Step: data.Step()}
	if err := r.home.Outbox().Add(tx, turn, item); err != nil {
		return err
	}
	return r.home.Outbox().EndTurn(tx, turn)
}

// storeFaultDenial logs a call that was denied because of a fault, and adds its record to the outbox.
func (r *Recorder) storeFaultDenial(tx *store.Tx, att *Attempt) error {
	const reason = "the hook failed to process a tool call"

	// The ledger has the digest of the first line, so a second line must say that the call did not run.
	if att.Pending.InLedger() {
		att.writeLogLine(tx)
		return r.completeNotRun(tx, att.Pending, store.ResultBlocked, reason)
	}
	return r.storeWithheld(tx, att, reason, att.Line.Error)
}

// Withhold records a call that is denied for another reason than a rule, and submits the record. After an error, the
// denial is stored as [Recorder.StoreFault] does.
func (r *Recorder) Withhold(ctx context.Context, att *Attempt, reason string) error {
	err := r.home.Store.Update(ctx, func(tx *store.Tx) error { return r.storeWithheld(tx, att, reason, "") })
	if err != nil {
		r.StoreFault(ctx, att, effect.Deny, err)
		return err
	}

	_ = r.home.Outbox().SubmitNow(ctx) // `bizra status` shows waiting items
	return nil
}

// storeWithheld logs a call that is denied for a reason other than a rule, and adds it to the outbox. fault may be "".
func (r *Recorder) storeWithheld(tx *store.Tx, att *Attempt, reason, fault string) error {
	att.Line.Decision = effect.Deny
	att.Line.Overruled = nil
	att.Line.PendingID = ""
	att.Line.Awaits = ""
	att.writeLogLine(tx)

	data := att.Pending.suspendedStepData(reason)
	data.Approval = ""
	data.Meta.Log.Digest = logDigest(r.home.Settings, att.Line) // the line has changed since the step was made
	data.Meta.Verdict = wire.VerdictWithheld
	data.Meta.Rule = att.Line.Rule
	data.Meta.Fault = fault

	turn := tx.Turn(att.Pending.CLI)
	turn.Withheld++
	return r.home.Outbox().Add(tx, turn, att.Pending.outboxItem(store.ItemWithheld, data.Step()))
}

// ruleNotAdmitted takes the place of a rule's name if a call is denied because its agent is not admitted.
const ruleNotAdmitted = "not-admitted"

// StoreNotAdmitted logs the denial of a call whose agent the region does not admit. Its record waits with the agent's
// others.
func (r *Recorder) StoreNotAdmitted(ctx context.Context, att *Attempt, admissionErr error) {
	att.Line.Decision = effect.Deny
	att.Line.Rule = ruleNotAdmitted
	att.Line.Message = admissionErr.Error()
	att.Line.Part = ""

	// An agent that tries again and again must not fill the outbox of the others.
	err := r.home.Outbox().CheckRoomFor(att.Call.Agent)
	if err == nil {
		err = r.home.Store.Update(ctx, func(tx *store.Tx) error {
			const reason = "the region accepted no records from the agent"
			return r.storeWithheld(tx, att, reason, "the agent was not admitted")
		})
	}
	// With a full disk, the denial waits in memory. After any other failure, it gets only a log line.
	if IsDiskFull(err) {
		r.StoreFault(ctx, att, effect.Deny, err)
	} else if err != nil && !errors.Is(err, store.ErrNotSynced) {
		att.Line.Error = format.Truncate(err.Error(), store.ErrorMax)
		r.home.Store.Log(att.Line)
		store.AddUnrecorded(r.home.Dir, att.Line.Agent, 1)
	}

	_ = r.home.Outbox().SubmitNow(ctx) // `bizra status` shows waiting items
}

// ExplainBlockedRequest returns the message for a model request that is denied because of a fault.
func ExplainBlockedRequest(fault error) string {
	return "bizra blocked this request because it can't be recorded: " + ExplainFault(fault)
}
