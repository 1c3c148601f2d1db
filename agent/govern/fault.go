package govern

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/go/analysis"
	"github.com/bizra/bizra/sdk/wire"
)

// If the governor itself fails, for example because the disk is full or the configuration is wrong, harmful calls must
// not run. But the agent must still be able to work, because it often finds the fault. So a call that only reads and
// that no rule forbids runs without a record. All other calls are denied, with an explanation.

// afterFault answers a tool call whose attempt could not be stored, and tries to log that answer. This succeeds if only
// the outbox is full.
func (g *Governor) afterFault(ctx context.Context, att *attempt, fault error) Decision {
	if errors.Is(fault, outbox.ErrFull) && g.IsLocal() {
		fault = fmt.Errorf("%w: local mode keeps %d records: run `bizra up`", outbox.ErrFull, outbox.ItemsMax)
	}

	decision := answerFault(att.call, att.ruled, fault)
	if g.Config.Mode == settings.Observe {
		decision = Decision{Verdict: effect.Allow, Warning: "bizra could not record this call: " + Explain(fault)}
	}

	// Only the user sees a warning. The agent must not learn this command, which would fail on a full disk.
	if decision.Verdict == effect.Deny && att.ruled.Verdict == effect.Allow && !diskFull(fault) {
		decision.Warning += ". Until this is fixed, `bizra hook mode observe` lets all calls run"
	}

	g.recordFault(ctx, att, decision.Verdict, fault)
	return decision
}

// WithoutHome decides about a call if [Open] has failed for the home dir. It applies the built-in rules.
func WithoutHome(c *Call, dir string, fault error) Decision {
	ruled := NewJudge(settings.DefaultPolicy()).Judge(liveCall(c, dir))
	decision := answerFault(c, &ruled, fault)
	decision.Rule = ruled.Rule
	decision.Effects = ruled.Effects
	return decision
}

func answerFault(call *Call, ruled *RuleDecision, fault error) Decision {
	why := Explain(fault)
	switch {
	case ruled.Verdict != effect.Allow:
		warning := "bizra could not record this denial: " + why
		return Decision{Verdict: effect.Deny, Reason: ruled.reason(), Warning: warning}
	case ruled.earlier != nil:
		// A rule may depend on what the conversation has read.
		reason := "bizra cannot record this call, and a rule needs all calls of a conversation: " + why
		return Decision{Verdict: effect.Deny, Reason: reason + ". Tell the user.", Warning: reason}
	case len(ruled.limits()) > 0:
		// The fault may have come before the region was asked.
		reason := "bizra cannot record this call, and a rule must count it: " + why
		return Decision{Verdict: effect.Deny, Reason: reason + ". Tell the user.", Warning: reason}
	case onlyReads(call, ruled):
		return Decision{Verdict: effect.Allow, Warning: "bizra could not record this call: " + why}
	}

	return Decision{
		Verdict: effect.Deny,
		Reason: fmt.Sprintf("bizra cannot record this call, so it may not run: %s. "+
			"Calls that only read still run, such as ls, cat and df. Tell the user.", why),
		Warning: "bizra cannot record calls, so only those that read run: " + why,
	}
}

func diskFull(fault error) bool {
	return errors.Is(fault, syscall.ENOSPC) || errors.Is(fault, syscall.EDQUOT)
}

// Explain describes a fault and how to fix it.
func Explain(fault error) string {
	if diskFull(fault) {
		return "the disk that bizra writes to is full: free some space"
	}
	return fault.Error()
}

// onlyReads reports whether a call certainly changes nothing. Its effects do not show that, because harmless changes
// have none.
func onlyReads(call *Call, ruled *RuleDecision) bool {
	if slices.ContainsFunc(ruled.Effects, func(e effect.Effect) bool { return e.Does != effect.Read }) {
		return false
	}
	return analysis.IsPlainRead(call.Tool, analysis.Arguments(call.Input))
}

// recordFault stores an attempt with the verdict that the agent gets because of a fault, as far as that is possible.
func (g *Governor) recordFault(ctx context.Context, att *attempt, verdict effect.Verdict, fault error) {
	if errors.Is(fault, store.ErrNotSynced) { // the store has the attempt
		return
	}
	att.line.Error = format.Truncate(fault.Error(), store.ErrorMax)

	if verdict == effect.Allow {
		_ = g.Store.Update(ctx, func(tx *store.Tx) error { // the answer has a warning
			att.log(tx)
			att.pending.save(tx)
			return nil
		})
		return
	}

	// A denial may stay in memory for long, so it keeps only what its record needs, and not the input.
	denied := &attempt{line: att.line, pending: att.pending}
	denied.line.Micros = max(time.Since(att.began).Microseconds(), 1)
	g.unstored.add(denied)
	g.storeLateDenials(ctx)
}

// unstoredMax limits the denials that wait in memory. Further ones get no record.
const unstoredMax = 256

// unstoredDenials has the calls that were denied because of a fault, until the store works again or the process ends.
type unstoredDenials struct {
	mu       sync.Mutex
	attempts []*attempt
}

func (u *unstoredDenials) add(attempts ...*attempt) {
	u.mu.Lock()
	defer u.mu.Unlock()
	room := unstoredMax - len(u.attempts)
	u.attempts = append(u.attempts, attempts[:min(len(attempts), room)]...)
}

func (u *unstoredDenials) takeAll() []*attempt {
	u.mu.Lock()
	defer u.mu.Unlock()
	taken := u.attempts
	u.attempts = nil
	return taken
}

// storeLateDenials stores the denials that wait in memory, until one fails.
func (g *Governor) storeLateDenials(ctx context.Context) {
	attempts := g.unstored.takeAll()
	for i, att := range attempts {
		err := g.Store.Update(ctx, func(tx *store.Tx) error {
			// With a full outbox, the line in the log is all that can be stored.
			if err := g.storeFaultDenial(tx, att); !errors.Is(err, outbox.ErrFull) {
				return err
			}
			return nil
		})
		if err != nil && !errors.Is(err, store.ErrNotSynced) {
			g.unstored.add(attempts[i:]...)
			return
		}
	}

	if len(attempts) > 0 {
		_ = g.Outbox().SubmitNow(ctx) // `bizra status` shows waiting items
	}
}

func (g *Governor) storeFaultDenial(tx *store.Tx, att *attempt) error {
	const reason = "the hook could not handle a tool call"

	// The ledger has the digest of the first line, so a second line must say that the call did not run.
	if att.pending.inLedger() {
		att.log(tx)
		return g.finishUnreported(tx, att.pending, store.ResultBlocked, reason)
	}
	return g.withhold(tx, att, reason, att.line.Error)
}

// withhold logs and records a call that is denied for another reason than a rule. fault may be "".
func (g *Governor) withhold(tx *store.Tx, att *attempt, reason, fault string) error {
	att.line.Decision = effect.Deny
	att.line.Overruled = nil
	att.line.Waiting = ""
	att.line.Awaits = ""
	att.log(tx)

	data := att.pending.suspended(reason)
	data.Approval = ""
	data.Meta.Log.Digest = g.LogDigest(att.line) // the line has changed since the step was made
	data.Meta.Verdict = wire.VerdictWithheld
	data.Meta.Rule = att.line.Rule
	data.Meta.Fault = fault

	turn := tx.Turn(att.pending.CLI)
	turn.Withheld++
	return g.Outbox().Add(tx, turn, att.pending.item(store.ItemWithheld, data.Step()))
}

// ruleNotAdmitted takes the place of a rule's name if a call is denied because its agent is not admitted.
const ruleNotAdmitted = "not-admitted"

// recordNotAdmitted logs such a call. Its record waits with the agent's others.
func (g *Governor) recordNotAdmitted(ctx context.Context, att *attempt, why error) {
	att.line.Decision = effect.Deny
	att.line.Rule = ruleNotAdmitted
	att.line.Message = why.Error()
	att.line.Part = ""

	// An agent that tries again and again must not fill the outbox of the others.
	err := g.Outbox().RoomFor(att.call.Agent)
	if err == nil {
		err = g.Store.Update(ctx, func(tx *store.Tx) error {
			return g.withhold(tx, att, "the region took no record of the agent", "the agent was not admitted")
		})
	}
	if diskFull(err) {
		g.recordFault(ctx, att, effect.Deny, err)
	} else if err != nil && !errors.Is(err, store.ErrNotSynced) {
		att.line.Error = format.Truncate(err.Error(), store.ErrorMax)
		g.Store.Log(att.line)
	}

	_ = g.Outbox().SubmitNow(ctx) // `bizra status` shows waiting items
}
