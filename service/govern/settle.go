package govern

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/bizra/bizra/fsm/budget"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// This file decides what happens after the region has refused an envelope. No record is ever dropped:
//
//   - If the cause ends by itself, as a quota does, the record waits.
//   - If a new envelope cures it, the step is signed again.
//   - If a rule is against the call, the entry of the refusal is its record.
//   - If the record itself is at fault, a stand-in takes its place; see standin.go.
//   - If that is refused too, the lane tries a new session.
//   - If nothing helps, the record stays in the outbox, and the agent's calls are denied; see admission.go.
//
// A reason that this program does not know goes down the same list. TestEveryRefusal has a row for each known one.

// settle takes the region's results for the first envelopes of a lane. It finishes items, and begins a pause if one is
// needed.
func (d *submitter) settle(l *lane, results []client.ProofResult) error {
	var died error // why the first envelope that must be signed again was refused
	diedWithEntry := false
	for _, s := range l.chain.Take(results, time.Now()) {
		if s.Receipt != nil && s.Receipt.Agent != nil {
			l.ClaimMax = s.Receipt.Agent.ClaimMax
		}

		at := slices.IndexFunc(l.items, func(w *work) bool { return w.Seq == s.ID.Seq && !w.finished })
		if at < 0 || s.Follows {
			continue
		}

		code, refusal := refusalOf(s.ProofResult)
		switch s.Status {
		case client.Dead:
			died = cmp.Or(died, refusal)
			diedWithEntry = diedWithEntry || (s.Receipt != nil && s.Receipt.Index != nil)
		case client.Undecided:
			d.settleUndecided(l, s.ProofResult, code, refusal)
		case client.Recorded, client.Invalid:
			if err := d.settleDecided(l, l.items[at], &s, refusal); err != nil {
				return err
			}
		}
	}

	l.Outdated = l.Outdated || l.chain.Outdated()
	if died != nil {
		d.countTry(l, died, diedWithEntry)
	}
	return nil
}

// countTry counts a round after which a lane must sign again, and stops a lane to which that happens again and again.
func (d *submitter) countTry(l *lane, why error, hasEntry bool) {
	l.Tries++
	switch {
	case l.Tries < triesMax:
	case l.Tries == triesMax:
		// The node that we ask may lag behind its leader. Give it time before any call is denied.
		d.pause(l.agent, why, pauseRefused)
	default:
		d.deny(l.agent, why, hasEntry)
	}
}

// settleUndecided begins the pause after a result that decides nothing.
func (d *submitter) settleUndecided(l *lane, result client.ProofResult, code pci.Code, refusal error) {
	switch {
	case result.Receipt == nil && result.Problem == nil: // it was not sent, or the whole request failed
	case refusal == nil:
		d.pause("", errors.New("the region has not decided about a proof"), pauseUnreachable)
	case code == pci.RejectRoleViolation:
		// The agent has a new key. The region will never take what the old one has signed.
		if key, err := d.Key(l.agent); err == nil && l.Signer != signerOf(key) {
			l.chain.Reset(l.chain.Tip())
			return
		}
		d.deny(l.agent, refusal, false)
	case code == pci.RejectTimestampFuture || refusesRequests(refusal):
		d.deny(l.agent, refusal, false)
	case result.Receipt != nil && result.Receipt.Agent != nil: // the agent's quota or breaker
		d.pause(l.agent, refusal, max(time.Until(result.Receipt.Agent.Until.Time()), pauseUnreachable))
	default:
		d.pause("", refusal, pauseUnreachable)
	}
}

// settleDecided handles an envelope that has its entry, or will never get one. The refusal is nil if it was accepted.
func (d *submitter) settleDecided(l *lane, w *work, s *client.Settlement[stepID], refusal error) error {
	hasEntry := s.Status == client.Recorded
	step := s.ID.Step

	// These steps have nothing in them that could be left out.
	if step == stepBefore || step == stepStandIn {
		if refusal != nil {
			d.escalate(l, w, refusal, hasEntry)
			return nil
		}
		if step == stepBefore {
			return nil
		}
		w.Proofs = append(w.Proofs, l.proofOf(stateSuspended, s.Receipt))
		return d.delivered(l, w)
	}

	if !hasEntry {
		return d.replace(l, w, refusal)
	}
	if step < 0 || step >= len(w.Steps) { // only a changed journal can say so
		return d.replace(l, w, errors.New("the journal names a step that the record does not have"))
	}
	l.noteProof(w, step, s.Receipt)

	// The region counts what was spent only in steps that it accepts.
	expected := s.Receipt.Ruling != nil || l.mayNotClaim()
	if refusal != nil && !w.unstored && (!expected || w.uncounted() != budget.Amount{}) {
		return d.replace(l, w, refusal)
	}

	if len(w.Proofs) < len(w.Steps) || slices.Contains(w.Proofs, Proof{}) {
		return nil
	}
	return d.delivered(l, w)
}

// escalate handles the refusal of a step that this package has written alone: an opening, a detour or a stand-in.
func (d *submitter) escalate(l *lane, w *work, refusal error, hasEntry bool) {
	switch {
	case w.unstored || l.mayNotClaim():
		d.pause(l.agent, refusal, pauseRefused)
	case l.Retreat != retreatDone:
		l.Retreat = retreatDue
	default:
		d.deny(l.agent, refusal, hasEntry)
	}
}

// replace gives up the undecided steps of an item. The next round signs a stand-in for them.
func (d *submitter) replace(l *lane, w *work, why error) error {
	w.Problem = format.Clip(why.Error(), errorMax)
	if w.unstored { // its call waits for the answer, and will not run
		return d.finish(w)
	}

	if !slices.Contains(l.Replaced, w.Seq) {
		l.Replaced = append(l.Replaced, w.Seq)

		// The copy is only for people, so a fault must not hold the stand-in back.
		name := fmt.Sprintf("%016d-%s.json", w.Seq, keyOf(w.Session+w.At))
		_ = writeJSON(d.path(dirRejected, name), w.OutboxItem, false)
	}
	return nil
}

// delivered finishes an item that is in the ledger.
func (d *submitter) delivered(l *lane, w *work) error {
	l.Tries = 0
	if l.Retreat == retreatDone {
		l.Retreat = retreatNone
	}
	l.Replaced = slices.DeleteFunc(l.Replaced, func(seq uint64) bool { return seq == w.Seq })

	d.recorded[l.agent] = true
	return d.finish(w)
}

// noteProof stores the receipt of a step. If the region refused the step, it skips the later ones, which depend on it.
func (l *lane) noteProof(w *work, step int, receipt *client.Receipt) {
	// The receipt of a result can come before that of its call, if a node failed to report that one.
	for len(w.Proofs) <= step {
		w.Proofs = append(w.Proofs, Proof{})
	}
	w.Proofs[step] = l.proofOf(w.Steps[step].To, receipt)

	for !receipt.Accepted() && len(w.Proofs) < len(w.Steps) {
		skipped := Proof{To: w.Steps[len(w.Proofs)].To, Skipped: "the step before it was refused: " + receipt.Name}
		w.Proofs = append(w.Proofs, skipped)
	}

	if l.Begun == nil {
		l.Begun = map[uint64][]Proof{}
	}
	l.Begun[w.Seq] = w.Proofs
}

func (l *lane) proofOf(to string, r *client.Receipt) Proof {
	p := Proof{To: to, Digest: r.Digest, Name: r.Name, Index: r.Index, Session: l.name(), reason: r.Reason}
	if r.Ruling != nil {
		p.approval = r.Ruling.Approval
		p.approver = r.Ruling.Approver
	}
	if !r.Accepted() {
		p.Message = format.Clip(r.Message, errorMax)
	}
	return p
}

// refusalOf returns the code of a result and why the envelope was not accepted. The error is nil if it was, or if there
// is no result.
func refusalOf(r client.ProofResult) (code pci.Code, err error) {
	switch {
	case r.Receipt != nil:
		code, err = r.Receipt.Code, r.Receipt.Err()
	case r.Problem != nil:
		code = *cmp.Or(r.Problem.Code, new(pci.RejectInternalError))
		err = r.Problem
	}

	switch code {
	case pci.RejectTimestampStale:
		err = fmt.Errorf("this machine's clock is behind the region's: %w", err)
	case pci.RejectTimestampFuture:
		err = fmt.Errorf("this machine's clock is ahead of the region's: %w", err)
	}
	return code, err
}

// refusesRequests reports whether a node, or a proxy in front of it, has answered that repeating a request is useless.
func refusesRequests(err error) bool {
	problem, answered := errors.AsType[*client.Problem](err)
	if !answered {
		return false
	}

	clientError := problem.Status >= http.StatusBadRequest && problem.Status < http.StatusInternalServerError
	return (clientError && !problem.Temporary()) || pci.CodeOf(err) == pci.RejectRoleViolation
}

// refusedRequest adds what to do to an error for which [refusesRequests] is true.
func refusedRequest(err error) error {
	// The service's tunnel says what to do.
	if problem, answered := errors.AsType[*client.Problem](err); answered && problem.Temporary() {
		return errors.New(problem.Detail)
	}
	return fmt.Errorf("the region's address refuses this machine: check that address and the token (%w)", err)
}

// deny makes the records of an agent wait, and denies its calls until the region has taken one.
// With final, they are not sent again before a person has changed something, because each attempt would add an entry.
func (d *submitter) deny(agent string, why error, final bool) {
	if known := d.paused[agent]; known != nil && known.denies {
		return
	}

	const advice = "the region refuses the records of %s: correct the cause, or show it to an operator (%w)"
	d.paused[agent] = &pausedError{
		until:  time.Now().Add(pauseRefused),
		why:    fmt.Errorf(advice, agent, why),
		denies: true,
		final:  final,
	}
}
