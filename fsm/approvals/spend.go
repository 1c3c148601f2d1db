package approvals

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
)

// Attempt is a tool call or a memory that needs approval, or claims to have it.
type Attempt struct {
	Proof    *pci.Envelope
	Analysis *outcome.Analysis // by the leader; may be nil
	Sender   *registry.Sender  // an agent
	Call     *toolcall.Call    // after the rules were applied
	Outcome  *outcome.Details  // receives the request, and its approver or deadline

	retried *keyedCall     // set by [FindEarlier] if the call is a retry
	spent   *spentApproval // set by [Spend] if the call has used up the approval of a request
}

func (attempt *Attempt) action() string { return attempt.Proof.Payload.Action }

// binding returns the digest that ties an approval to the call's input ([attachment.Binding]), or zero if the region
// did not receive that input. An approval must have the same value, so one that was given for a private input cannot be
// used for a disclosed one.
func (attempt *Attempt) binding() [32]byte {
	if !attempt.Call.InputReceived(attempt.Analysis) {
		return [32]byte{}
	}
	return attachment.Binding(attempt.Proof.Payload.Data)
}

// termsDigest hashes what an approver sees of a request besides its off-ledger text: the action, tool, effects,
// resource and amounts. An approval is valid only for the same terms.
func termsDigest(attempt *Attempt, actionName string) [32]byte {
	call := attempt.Call
	text := fmt.Appendf(nil, "%s\n%x\n%x\n", actionName, call.Tool, digestOfEffects(call.Effects))
	text = fmt.Appendf(text, "%d %d\n", call.Needs.Kind, call.Needs.Quantity)
	for _, given := range call.Amounts {
		text = fmt.Appendf(text, "%x=%d\n", given.Argument, given.Millionths)
	}

	// Whoever approves a retry or a repeat relies on the earlier entry, and so on its key.
	if out := attempt.Outcome; out.Retries != 0 || out.Repeats != 0 {
		text = fmt.Appendf(text, "retries %d repeats %d\n", out.Retries, out.Repeats)
	}
	return sha256.Sum256(text)
}

// Spend uses the approval that a tool call or a memory.store references, and records it in the outcome's rule decision
// (Ruling). It denies the proof if the approval cannot be used. A single-use approval, or any that a memory uses, is
// then marked as spent, and its request is deleted. Only the retries of the call can use it again.
func Spend(ex *module.Exec, attempt *Attempt) error {
	if isReused, err := reuseApproval(ex, attempt); isReused || err != nil {
		return err
	}

	agent := &attempt.Sender.Agent
	used, err := readerOf(ex).findUsable(attempt, ex.Now)
	if err != nil {
		return err
	}

	// A standing approval covers every call under one rule, instead of one call.
	kind := outcome.ApprovalSigned
	if used.isStanding() {
		kind = outcome.ApprovalStanding
	}
	attempt.Outcome.Ruling = rulingWithApproval(attempt.Call, attempt.Outcome.Ruling, kind, used)
	if err := readerOf(ex).addOtherSigners(attempt, used); err != nil {
		return err
	}

	if !used.Once && attempt.action() != action.MemoryStore {
		return nil
	}

	if used.Request != 0 {
		attempt.spent = &spentApproval{Approval: *used}
		if _, err := kv.Load(ex.Tx, requestKey(agent, used.Call), &attempt.spent.Request); err != nil {
			return err
		}
	}
	ex.Tx.Delete(requestKey(agent, used.Call))
	return markSpent(ex, agent, used.Call)
}

// findUsable returns the approval that an attempted call references. It returns a [*pci.Reject] if the call's request
// was rejected or timed out, or if the approval is unknown, spent or expired, has a signer who is no longer authorized,
// or does not cover the call.
func (r reader) findUsable(attempt *Attempt, now module.Time) (*approval, error) {
	agent := &attempt.Sender.Agent
	state, err := r.loadCallState(agent, attempt.Call.Approval.Call, now)
	if err != nil {
		return nil, err
	}
	if err := state.checkNotDenied(pci.RejectFateViolation); err != nil {
		return nil, err
	}

	stored, err := r.loadAll(agent)
	if err != nil {
		return nil, err
	}
	granted := stored.find(attempt.Call.Approval.Call)
	if granted == nil {
		return nil, module.Deny(pci.RejectFateViolation, outcome.ReasonApprovalUnknown)
	}

	// More rules may require approval now than when the person signed, for example because a limit has been reached
	// since.
	authorized, err := r.isSignerAuthorized(granted, agent, append(attempt.Call.ApprovalRuleNames(), granted.Rules...))
	switch {
	case err != nil:
		return nil, err
	case granted.Spent != 0:
		return nil, module.Deny(pci.RejectFateViolation, outcome.ReasonApprovalSpent)
	case granted.isExpired(now) || !authorized:
		return nil, module.Deny(pci.RejectFateViolation, outcome.ReasonApprovalExpired)
	case !granted.covers(attempt, &state):
		return nil, module.Deny(pci.RejectFateViolation, outcome.ReasonApprovalDiffers)
	}
	return granted, nil
}

// covers reports whether the approval applies to an attempted tool call or memory.store. state is the approval request
// of the call ID that the attempt references. Unless the approval is standing (for a whole rule), the digests of the
// call's effects and input (Binding) must match, and so must the terms of its request: the action, tool and amounts.
func (a *approval) covers(attempt *Attempt, state *callState) bool {
	call := attempt.Call
	isMemory := attempt.action() == action.MemoryStore
	switch {
	case a.isStanding():
		// The approved rule must be the only one that requires approval. Otherwise any step could claim the approver's
		// consent. A memory is never covered, because nobody has read its text.
		return !isMemory && len(call.ApprovalRules) == 1 && constitution.RuleDigest(call.ApprovalRules[0]) == a.Effects
	case a.Effects != digestOfEffects(call.Effects), a.Binding != attempt.binding():
		return false
	case a.Request != 0:
		// A memory's approval may have been requested by a tool call (a transition) on its behalf. The agent's machine
		// does that if only its own rules require approval, or to withhold the text.
		sameTerms := state.Terms == termsDigest(attempt, attempt.action()) ||
			state.Terms == termsDigest(attempt, action.SessionTransition)
		return a.Request == state.Entry && sameTerms
	}

	// The approval was given in advance, without a request. It then has no deadline, and binds a private call only by
	// its effects, so it does not satisfy a rule that specifies the approver (By) or a timeout. Nor does it cover a
	// repeat, of which its signer has not been told. A memory is exempt, because its call ID covers all of it.
	needsRequest := slices.ContainsFunc(call.ApprovalRules, func(r *effect.Rule) bool {
		return r.By != "" || r.WithinMillis != 0
	})
	return isMemory || (!needsRequest && attempt.Outcome.Repeats == 0)
}

// rulingWithApproval adds the approval that a call has used to its ruling, the rule decision that the ledger records,
// and returns that. If no rule matched, ruling is nil, and a new one is created.
func rulingWithApproval(
	call *toolcall.Call, ruling *outcome.RuleDecision, kind string, used *approval,
) *outcome.RuleDecision {
	if ruling == nil {
		ruling = &outcome.RuleDecision{Verdict: effect.Allow}
		if len(call.Effects) > 0 {
			ruling.Effect = call.Effects[0]
		}
	}

	ruling.Approval = kind
	ruling.Approver = used.Approver
	ruling.ApprovedBy = used.ApprovedBy
	ruling.Grant = used.Granted
	ruling.Request = used.Request
	return ruling
}
