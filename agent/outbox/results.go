package outbox

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// This file decides what happens after the region has refused an envelope. No record is ever dropped:
//
//   - If the cause ends by itself, as a quota does, the record waits.
//   - If a new envelope cures it, the step is signed again.
//   - If a rule, the breaker or the budget is against the call, the entry of the refusal is its record.
//   - If the record itself is at fault, a stand-in takes its place; see standin.go.
//   - If that is refused too, the queue tries a new session.
//   - If nothing helps, the record stays in the outbox, and the agent's calls are denied; see admission.go.
//
// A reason that this program does not know goes down the same list. TestRefusal_NeverLosesRecord in
// agent/integration has a row for each known one.

// handleResults applies the region's results to the first pending envelopes of a queue. It finishes items, and begins a
// pause if one is needed.
func (sub *submitter) handleResults(queue *sessionQueue, results []wire.ProofResult) {
	var deadCause error // why the first envelope that must be signed again was refused
	var status *outcome.AgentStatus
	deadHasEntry := false
	for _, settled := range queue.chain.Settle(results, time.Now()) {
		if settled.Receipt != nil && settled.Receipt.Agent != nil {
			status = settled.Receipt.Agent
		}

		matchesEnvelope := func(item *roundItem) bool { return item.Seq == settled.ID.Seq && !item.finished }
		at := slices.IndexFunc(queue.items, matchesEnvelope)
		// The result says nothing about a step that failed only because an earlier step in the chain did.
		if at < 0 || settled.Inherited {
			continue
		}

		code, refusal := refusalOf(settled.ProofResult)
		switch settled.Status {
		case client.Dead:
			deadCause = cmp.Or(deadCause, refusal)
			deadHasEntry = deadHasEntry || (settled.Receipt != nil && settled.Receipt.Index != nil)
		case client.Undecided:
			sub.handleUndecided(queue, settled.ProofResult, code, refusal)
		case client.Recorded, client.Invalid:
			sub.handleDecided(queue, queue.items[at], &settled, refusal)
		}
	}

	if status != nil {
		sub.storeBreaker(queue.agent, status)
	}
	queue.Outdated = queue.Outdated || queue.chain.Outdated()
	if deadCause != nil {
		sub.countRetry(queue, deadCause, deadHasEntry)
	}
}

// countRetry counts a round after which a queue must re-sign its steps. At [triesMax] it pauses the agent, and beyond
// that it denies the agent. hasEntry reports whether the round added a ledger entry.
func (sub *submitter) countRetry(queue *sessionQueue, cause error, hasEntry bool) {
	queue.Tries++
	switch {
	case queue.Tries < triesMax:
	case queue.Tries == triesMax:
		// The node that we ask may lag behind its leader. Give it time before any call is denied.
		sub.pause(queue.agent, cause, pauseRefused)
	default:
		sub.denyAgent(queue.agent, cause, hasEntry)
	}
}

// handleUndecided handles an envelope that may still be recorded. Depending on the cause, it pauses all items, pauses
// or denies the agent, or discards the envelopes of a replaced key.
func (sub *submitter) handleUndecided(queue *sessionQueue, result wire.ProofResult, code pci.Code, refusal error) {
	switch {
	case result.Receipt == nil && result.Problem == nil: // it was not sent, or the whole request failed
	case refusal == nil:
		sub.pause("", errors.New("the region has not returned a decision for a proof"), pauseUnreachable)
	case code == pci.RejectRoleViolation:
		// If the agent has a new key, the region will never accept what the old one signed, so sign the steps again.
		if key, err := sub.settings.Key(queue.agent); err == nil && queue.Signer != keyID(key) {
			queue.chain.Reset(queue.chain.Tip())
			return
		}
		sub.denyAgent(queue.agent, refusal, false)
	case code == pci.RejectTimestampFuture || isPermanentRefusal(refusal):
		sub.denyAgent(queue.agent, refusal, false)
	case result.Receipt != nil && result.Receipt.Agent != nil: // the agent's quota
		sub.pause(queue.agent, refusal, max(time.Until(result.Receipt.Agent.Until.Time()), pauseUnreachable))
	default:
		sub.pause("", refusal, pauseUnreachable)
	}
}

// handleDecided handles an envelope that has a ledger entry, or will never get one. It finishes the item, or replaces
// it with a stand-in. refusal is nil if the envelope was accepted.
func (sub *submitter) handleDecided(
	queue *sessionQueue, item *roundItem, settled *client.Settlement[stepID], refusal error,
) {
	hasEntry := settled.Status == client.Recorded

	// A stand-in cannot be simplified any further.
	if settled.ID.StandIn {
		if refusal != nil {
			sub.handleRefusedStandIn(queue, refusal, hasEntry)
			return
		}
		item.Proofs = append(item.Proofs, queue.proofOf(StateSuspended, settled.Receipt))
		sub.markDelivered(queue, item)
		return
	}

	if !hasEntry {
		sub.replaceWithStandIn(queue, item, refusal)
		return
	}
	queue.storeReceipt(item, settled.Receipt)
	queue.CallDenied = queue.CallDenied || (item.Kind == store.ItemCall && refusal != nil)

	// The entry of an expected denial is the call's record. But the region counts spending only in steps that it
	// accepts, so an item that has spent something still needs a stand-in.
	overBudget := settled.Receipt.Reason == outcome.ReasonBudgetExceeded
	expected := settled.Receipt.Ruling != nil || item.Request != "" || overBudget
	if refusal != nil && !item.unstored && (!expected || item.Spent != budget.Amount{}) {
		sub.replaceWithStandIn(queue, item, refusal)
		return
	}
	sub.markDelivered(queue, item)
}

// handleRefusedStandIn schedules a new session for a queue whose stand-in was refused. If the queue has already tried
// that, it denies the agent.
func (sub *submitter) handleRefusedStandIn(queue *sessionQueue, refusal error, hasEntry bool) {
	if queue.Fallback == fallbackTried {
		sub.denyAgent(queue.agent, refusal, hasEntry)
		return
	}
	queue.Fallback = fallbackDue
}

// replaceWithStandIn abandons the step of an item, and saves a copy in [DirRejected]. The next round signs a stand-in.
func (sub *submitter) replaceWithStandIn(queue *sessionQueue, item *roundItem, cause error) {
	item.Problem = format.Truncate(cause.Error(), store.ErrorMax)
	if item.unstored { // its call is waiting for the decision, and will not run
		item.finished = true
		return
	}

	if !slices.Contains(queue.Replaced, item.Seq) {
		queue.Replaced = append(queue.Replaced, item.Seq)

		// The copy is only for people, so an error must not delay the stand-in.
		name := fmt.Sprintf("%016d-%s.json", item.Seq, homefile.KeyOf(item.Session+item.At))
		_ = homefile.WriteJSON(sub.settings.Path(DirRejected, name), item.Item, false)
	}
}

// markDelivered finishes an item that is in the ledger, and resets the queue's retry state.
func (sub *submitter) markDelivered(queue *sessionQueue, item *roundItem) {
	queue.Tries = 0
	if queue.Fallback == fallbackTried {
		queue.Fallback = fallbackNone
	}
	queue.Replaced = slices.DeleteFunc(queue.Replaced, func(seq uint64) bool { return seq == item.Seq })

	sub.recorded[queue.agent] = true
	sub.hadAttachments = sub.hadAttachments || len(item.Step.Attachments) > 0
	item.finished = true
}

// storeReceipt keeps the receipt of an item's step in the item and in the queue's persistent state.
func (queue *sessionQueue) storeReceipt(item *roundItem, receipt *outcome.Receipt) {
	item.Proofs = []store.Proof{queue.proofOf(item.Step.To, receipt)}
	if queue.Proofs == nil {
		queue.Proofs = map[uint64][]store.Proof{}
	}
	queue.Proofs[item.Seq] = item.Proofs
}

// proofOf converts the receipt of a transition to the state to into the form that the local log stores.
func (queue *sessionQueue) proofOf(to string, r *outcome.Receipt) store.Proof {
	p := store.Proof{To: to, Digest: r.Digest, Name: r.Name, Index: r.Index, Verdict: r.Verdict, Reason: r.Reason}
	p.Session = queue.ledgerSession()
	p.Earlier = cmp.Or(r.Retries, r.Repeats)
	if r.Ruling != nil {
		p.Ruling = *r.Ruling
		p.Request = r.Ruling.Request
	}
	if !r.Accepted() {
		p.Message = format.Truncate(r.Message, store.ErrorMax)
	}
	return p
}

// refusalOf returns the code of a result and why the envelope was not accepted. The error is nil if it was, or if there
// is no result.
func refusalOf(r wire.ProofResult) (code pci.Code, err error) {
	switch {
	case r.Receipt != nil:
		code = r.Receipt.Code
		err = r.Receipt.Err()
	case r.Problem != nil:
		code = *cmp.Or(r.Problem.Code, new(pci.RejectInternalError))
		err = r.Problem
	}

	switch code {
	case pci.RejectTimestampStale:
		err = fmt.Errorf("this machine's clock is behind the region's clock: %w", err)
	case pci.RejectTimestampFuture:
		err = fmt.Errorf("this machine's clock is ahead of the region's clock: %w", err)
	}
	return code, err
}

// isPermanentRefusal reports whether a node, or a proxy in front of it, has rejected a request in a way that a retry
// cannot fix.
func isPermanentRefusal(err error) bool {
	problem, isProblem := errors.AsType[*wire.Problem](err)
	if !isProblem {
		return false
	}

	clientError := problem.Status >= http.StatusBadRequest && problem.Status < http.StatusInternalServerError
	return (clientError && !problem.Temporary()) || pci.CodeOf(err) == pci.RejectRoleViolation
}

// IsTemporary reports whether a request to the region has failed for a reason that ends by itself: the region is
// unreachable or overloaded, or the agent has used its quota.
func IsTemporary(err error) bool {
	if paused, isPause := errors.AsType[*pausedError](err); isPause {
		return !paused.denies
	}
	return !errors.Is(err, errRejected) && !isPermanentRefusal(err)
}

// CauseOf returns the error that has paused the outbox. It returns any other error as it is.
func CauseOf(err error) error {
	if paused, isPause := errors.AsType[*pausedError](err); isPause {
		return paused.cause
	}
	return err
}

// explainRefusal adds advice to an error for which [isPermanentRefusal] is true.
func explainRefusal(err error) error {
	// Such a problem comes from this machine's own connection after its access has ended, and already has advice.
	if problem, isProblem := errors.AsType[*wire.Problem](err); isProblem && problem.Temporary() {
		return errors.New(problem.Detail)
	}
	return fmt.Errorf("the region's endpoint rejected this machine: check the address and the token (%w)", err)
}

// denyAgent pauses an agent's records, and denies its calls until the region accepts a record or the terms change. With
// final, the records are not resent until the terms change, because each attempt would add a ledger entry.
func (sub *submitter) denyAgent(agent string, cause error, final bool) {
	if known := sub.paused[agent]; known != nil && known.denies {
		return
	}

	const advice = "the region is rejecting records from %s: fix the cause, or send this error to an operator (%w)"
	sub.paused[agent] = &pausedError{
		until:  time.Now().Add(pauseRefused),
		cause:  fmt.Errorf(advice, agent, cause),
		denies: true,
		final:  final,
	}
}
