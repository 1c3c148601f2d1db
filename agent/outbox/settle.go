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

// settle takes the region's results for the first envelopes of a queue. It finishes items, and begins a pause if one is
// needed.
func (sub *submitter) settle(queue *sessionQueue, results []wire.ProofResult) {
	var died error // why the first envelope that must be signed again was refused
	var status *outcome.AgentStatus
	diedWithEntry := false
	for _, settled := range queue.chain.Settle(results, time.Now()) {
		if settled.Receipt != nil && settled.Receipt.Agent != nil {
			status = settled.Receipt.Agent
		}

		isItsItem := func(item *work) bool { return item.Seq == settled.ID.Seq && !item.finished }
		at := slices.IndexFunc(queue.items, isItsItem)
		if at < 0 || settled.Follows {
			continue
		}

		code, refusal := refusalOf(settled.ProofResult)
		switch settled.Status {
		case client.Dead:
			died = cmp.Or(died, refusal)
			diedWithEntry = diedWithEntry || (settled.Receipt != nil && settled.Receipt.Index != nil)
		case client.Undecided:
			sub.settleUndecided(queue, settled.ProofResult, code, refusal)
		case client.Recorded, client.Invalid:
			sub.settleDecided(queue, queue.items[at], &settled, refusal)
		}
	}

	if status != nil {
		sub.noteBreaker(queue.agent, status)
	}
	queue.Outdated = queue.Outdated || queue.chain.Outdated()
	if died != nil {
		sub.countTry(queue, died, diedWithEntry)
	}
}

// countTry counts a round after which a queue must sign again, and stops a queue to which that happens again and again.
func (sub *submitter) countTry(queue *sessionQueue, why error, hasEntry bool) {
	queue.Tries++
	switch {
	case queue.Tries < triesMax:
	case queue.Tries == triesMax:
		// The node that we ask may lag behind its leader. Give it time before any call is denied.
		sub.pause(queue.agent, why, pauseRefused)
	default:
		sub.deny(queue.agent, why, hasEntry)
	}
}

// settleUndecided begins the pause after a result that decides nothing.
func (sub *submitter) settleUndecided(queue *sessionQueue, result wire.ProofResult, code pci.Code, refusal error) {
	switch {
	case result.Receipt == nil && result.Problem == nil: // it was not sent, or the whole request failed
	case refusal == nil:
		sub.pause("", errors.New("the region has not returned a decision for a proof"), pauseUnreachable)
	case code == pci.RejectRoleViolation:
		// The agent has a new key. The region will never take what the old one has signed.
		if key, err := sub.settings.Key(queue.agent); err == nil && queue.Signer != signerOf(key) {
			queue.chain.Reset(queue.chain.Tip())
			return
		}
		sub.deny(queue.agent, refusal, false)
	case code == pci.RejectTimestampFuture || refusesRequests(refusal):
		sub.deny(queue.agent, refusal, false)
	case result.Receipt != nil && result.Receipt.Agent != nil: // the agent's quota
		sub.pause(queue.agent, refusal, max(time.Until(result.Receipt.Agent.Until.Time()), pauseUnreachable))
	default:
		sub.pause("", refusal, pauseUnreachable)
	}
}

// settleDecided handles an envelope that has its entry, or will never get one. The refusal is nil if it was accepted.
func (sub *submitter) settleDecided(
	queue *sessionQueue, item *work, settled *client.Settlement[stepID], refusal error,
) {
	hasEntry := settled.Status == client.Recorded

	// A stand-in has nothing in it that could be left out.
	if settled.ID.StandIn {
		if refusal != nil {
			sub.escalate(queue, refusal, hasEntry)
			return
		}
		item.Proofs = append(item.Proofs, queue.proofOf(StateSuspended, settled.Receipt))
		sub.delivered(queue, item)
		return
	}

	if !hasEntry {
		sub.replace(queue, item, refusal)
		return
	}
	queue.noteProof(item, settled.Receipt)

	// The region counts what was spent only in steps that it accepts.
	overBudget := settled.Receipt.Reason == outcome.ReasonBudgetExceeded
	expected := settled.Receipt.Ruling != nil || item.Request != "" || overBudget
	if refusal != nil && !item.unstored && (!expected || item.Spent != budget.Amount{}) {
		sub.replace(queue, item, refusal)
		return
	}
	sub.delivered(queue, item)
}

// escalate handles the refusal of a stand-in.
func (sub *submitter) escalate(queue *sessionQueue, refusal error, hasEntry bool) {
	if queue.Retreat == retreatDone {
		sub.deny(queue.agent, refusal, hasEntry)
		return
	}
	queue.Retreat = retreatDue
}

// replace gives up the step of an item. The next round signs a stand-in for it.
func (sub *submitter) replace(queue *sessionQueue, item *work, why error) {
	item.Problem = format.Truncate(why.Error(), store.ErrorMax)
	if item.unstored { // its call waits for the answer, and will not run
		item.finished = true
		return
	}

	if !slices.Contains(queue.Replaced, item.Seq) {
		queue.Replaced = append(queue.Replaced, item.Seq)

		// The copy is only for people, so a fault must not hold the stand-in back.
		name := fmt.Sprintf("%016d-%s.json", item.Seq, homefile.KeyOf(item.Session+item.At))
		_ = homefile.WriteJSON(sub.settings.Path(DirRejected, name), item.Item, false)
	}
}

// delivered finishes an item that is in the ledger.
func (sub *submitter) delivered(queue *sessionQueue, item *work) {
	queue.Tries = 0
	if queue.Retreat == retreatDone {
		queue.Retreat = retreatNone
	}
	queue.Replaced = slices.DeleteFunc(queue.Replaced, func(seq uint64) bool { return seq == item.Seq })

	sub.recorded[queue.agent] = true
	sub.hadAttachments = sub.hadAttachments || len(item.Step.Attachments) > 0
	item.finished = true
}

// noteProof stores the receipt of an item's step.
func (queue *sessionQueue) noteProof(item *work, receipt *outcome.Receipt) {
	item.Proofs = []store.Proof{queue.proofOf(item.Step.To, receipt)}
	if queue.Begun == nil {
		queue.Begun = map[uint64][]store.Proof{}
	}
	queue.Begun[item.Seq] = item.Proofs
}

func (queue *sessionQueue) proofOf(to string, r *outcome.Receipt) store.Proof {
	p := store.Proof{To: to, Digest: r.Digest, Name: r.Name, Index: r.Index, Session: queue.name(), Reason: r.Reason}
	p.Verdict = r.Verdict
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

// refusesRequests reports whether a node, or a proxy in front of it, has answered that repeating a request is useless.
func refusesRequests(err error) bool {
	problem, answered := errors.AsType[*wire.Problem](err)
	if !answered {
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
	return !errors.Is(err, errRejected) && !refusesRequests(err)
}

// CauseOf returns the error that has paused the outbox. It returns any other error as it is.
func CauseOf(err error) error {
	if paused, isPause := errors.AsType[*pausedError](err); isPause {
		return paused.why
	}
	return err
}

// refusedRequest adds what to do to an error for which [refusesRequests] is true.
func refusedRequest(err error) error {
	// The service's tunnel says what to do.
	if problem, answered := errors.AsType[*wire.Problem](err); answered && problem.Temporary() {
		return errors.New(problem.Detail)
	}
	return fmt.Errorf("the region's endpoint rejected this machine: check the address and the token (%w)", err)
}

// deny makes the records of an agent wait, and denies its calls until the region has taken one.
// With final, they are not sent again before a person has changed something, because each attempt would add an entry.
func (sub *submitter) deny(agent string, why error, final bool) {
	if known := sub.paused[agent]; known != nil && known.denies {
		return
	}

	const advice = "the region is rejecting records from %s: fix the cause, or send this error to an operator (%w)"
	sub.paused[agent] = &pausedError{
		until:  time.Now().Add(pauseRefused),
		why:    fmt.Errorf(advice, agent, why),
		denies: true,
		final:  final,
	}
}
