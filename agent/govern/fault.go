package govern

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/durable"
)

// If the governor itself fails, for example because the disk is full or the configuration is wrong, harmful calls must
// not run. But the agent must still be able to work, because it often finds the fault. So a call that only reads and
// that no rule forbids runs, and leaves a gap in the ledger. All other calls are denied, with an explanation.

// handleFault returns the decision for a tool call whose attempt could not be stored, and tries to log it. Logging
// succeeds if only the outbox is full.
func (p *pipeline) handleFault(ctx context.Context, att *record.Attempt, fault error) Decision {
	if errors.Is(fault, outbox.ErrFull) && p.home.IsLocal() {
		fault = fmt.Errorf("%w: local mode stores at most %d records: run `bizra up`", outbox.ErrFull, outbox.ItemsMax)
	}

	decision := decideOnFault(att.Call, att.Ruling, fault)
	if p.isObserveMode() {
		warning := "bizra could not record this call: " + record.ExplainFault(fault)
		decision = Decision{Verdict: effect.Allow, Warning: warning}
	}

	if decision.Verdict == effect.Deny {
		isBusy := errors.Is(fault, durable.ErrBusy) || (att.WriteAhead && errors.Is(fault, outbox.ErrFull))
		decision.Retryable = isBusy && !att.Ruling.Forbidden
	}
	if decision.Verdict == effect.Deny && att.Pending.InLedger() && att.Pending.Data.Approval != "" {
		decision.addAdvice("The call did not run, but the region has already consumed its approval, " +
			"so it may require a new one.")
	}

	// Only the user sees a warning. The agent must not learn this command, which would fail on a full disk.
	canObserve := !record.IsDiskFull(fault) && !p.home.IsDisposable()
	if decision.Verdict == effect.Deny && att.Ruling.Verdict == effect.Allow && canObserve {
		decision.Warning += ". Until this is fixed, you can run `bizra hook mode observe` to allow all calls"
	}

	p.recorder.StoreFault(ctx, att, decision.Verdict, fault)
	return decision
}

// DecideWithoutHome returns the decision for a call if [homedir.Open] has failed for dir. It applies the built-in
// rules.
func DecideWithoutHome(call *policy.Call, dir string, fault error) Decision {
	if !call.CheckOnly && dir != "" && !homefile.IsMissing(filepath.Join(dir, store.File)) {
		store.AddUnrecorded(dir, call.Agent, 1)
	}

	ruled := policy.EvaluateByDefault(call, dir)
	decision := decideOnFault(call, ruled, fault)
	decision.Rule = ruled.Rule
	decision.Effects = ruled.Effects
	return decision
}

// decideOnFault decides a call that cannot be recorded. It allows the call only if it just reads, and no rule stops it,
// counts it toward a limit or needs it in the conversation's history.
func decideOnFault(call *policy.Call, ruled *policy.Ruling, fault error) Decision {
	why := record.ExplainFault(fault)
	switch {
	case ruled.Verdict != effect.Allow:
		warning := "bizra could not record this denial: " + why
		return Decision{Verdict: effect.Deny, Reason: ruled.Reason(), Warning: warning}
	case ruled.Keep:
		// A rule may depend on what the conversation has read.
		reason := "bizra can't record this call, and a rule requires the conversation's full call history: " + why
		return Decision{Verdict: effect.Deny, Reason: reason + ". Tell the user.", Warning: reason}
	case len(ruled.Limits()) > 0:
		// The fault may have come before the region was asked.
		reason := "bizra can't record this call, and a rule requires it to be counted: " + why
		return Decision{Verdict: effect.Deny, Reason: reason + ". Tell the user.", Warning: reason}
	case ruled.OnlyReads(call):
		return Decision{Verdict: effect.Allow, Warning: "bizra could not record this call: " + why}
	}

	return Decision{
		Verdict: effect.Deny,
		Reason: fmt.Sprintf("bizra blocked this call because it can't be recorded: %s. Read-only calls such as ls, "+
			"cat and df are still allowed. Tell the user.", why),
		Warning: "bizra can't record calls, so only read-only calls are allowed: " + why,
	}
}
