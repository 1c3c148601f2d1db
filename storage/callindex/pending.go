package callindex

import (
	"cmp"
	"context"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// An attempt that waits for a person never runs. Its row shows the decision: unused, rejected or expired. When a later
// attempt asks again or uses the approval, that one replaces it. So each call is listed and counted once,
// however many instances have tried it. An attempt that was cleared to run is never superseded.

// superseded is the decision of an attempt that another one replaces. Its row stays, because a line of the
// machine's log may still have to be joined with it, but no query returns it.
const (
	superseded = "asked"
	isListed   = `decision != '` + superseded + `'`
)

// waitingFor is how long a call waits unless a rule says otherwise.
const waitingFor = 24 * time.Hour

// isOpen reports whether the attempt waits for a person, or for its repetition.
func (r *Row) isOpen() bool { return r.Decision == wire.CallPending || r.Granted }

// hasLapsed reports whether the attempt's time may be over. An index that is catching up cannot be sure of that.
func (r *Row) hasLapsed() bool {
	return r.Decision == wire.CallExpired || r.Decision == wire.CallUnused
}

// deadline returns when the attempt's wait ends.
func (r *Row) deadline() time.Time {
	if expires, err := time.Parse(time.RFC3339, r.Expires); err == nil {
		return expires
	}
	return time.UnixMilli(r.Ran / numbersPerMilli).Add(waitingFor)
}

// addWait notes what a waiting attempt waits for. claimed is meta.awaits.
func (r *Row) addWait(entry *entry.Entry, claimed string) {
	data := entry.Envelope.Payload.Data
	if entry.Envelope.Payload.Action == action.MemoryStore {
		stored := memory.ReadStore(pci.ReadObject(data))
		r.Request = stored.Call()
	} else if request, asks := attachment.ParseDigest(data.At("request")); asks {
		r.Request = hex.EncodeToString(request.SHA256[:])
	}

	r.Awaits = cmp.Or(r.Request, claimed)
	r.Approve = wire.ShortID(r.Request)

	// The call needs an approval, but has asked nobody.
	if r.Awaits == "" {
		r.Decision = wire.CallDenied
		return
	}

	// The wait begins with the entry, whatever time the agent claims for its call.
	r.Expires = timeText(time.UnixMilli(entry.ClockMillis()).Add(waitingFor))
	if ruling := entry.Outcome.Ruling; ruling != nil && ruling.Expires != 0 {
		r.Expires = ruling.Expires.String()
	}
}

// findWaiting returns the latest attempt that an approval would be for, or nil. It considers only an agent and its
// replicas, because another agent could name the same call in its proofs.
//
// If agentID is "", it considers the attempts that the machine's log has shown so far. The ledger may have a later one
// already, which a decision in the log is not about.
func (w *Writer) findWaiting(agentID, awaits string) *Row {
	const waiting = `WHERE awaits = ?1 AND ((?2 = '' AND record IS NOT NULL) OR agent = ?2 OR replicas = ?3)`
	args := []any{short(awaits), agentID, w.agents[agentID].replicas}

	// The decision is about the request, even if a later step claims to wait for it too.
	if request := w.find(waiting+` AND +request IS NOT NULL`, args...); request != nil {
		return request
	}
	return w.find(waiting, args...)
}

// ResolvePending changes the latest attempt of an agent that waits for an approval, if there is one. If agentID is "",
// it considers those in the machine's log.
func (w *Writer) ResolvePending(agentID, awaits string, change func(*Row)) error {
	return w.Change(w.findWaiting(agentID, awaits), func(r *Row) {
		r.Granted = false
		change(r)
	})
}

// Grant is [Writer.ResolvePending] for an approval. The attempt did not run: only a repetition can.
func (w *Writer) Grant(agentID, awaits string, change func(*Row)) error {
	return w.ResolvePending(agentID, awaits, func(r *Row) {
		change(r)
		r.Decision = wire.CallUnused
		r.Granted = true
	})
}

// answer adds an approval, a rejection or a withdrawal to the attempt that waits for it.
func (w *Writer) answer(view *fsm.View, entry *entry.Entry) error {
	data := entry.Envelope.Payload.Data
	agentID := text(data, "agent_id")
	signer := entry.Envelope.Sender.AgentID
	approves := entry.Envelope.Payload.Action == action.ApprovalGrant

	w.registrationOf(view, agentID)
	row := w.findWaiting(agentID, text(data, "call"))

	// The log of this machine was read first. It may have a later attempt already, or this decision.
	// Only an approval that names no request can come before the entry of its attempt.
	mayComeFirst := approves && number(data, "request") == 0
	isLater := row != nil && !mayComeFirst && (row.Entry == nil || *row.Entry > entry.Index)
	if row == nil || isLater {
		row = w.findInEntry(number(data, "request"), func(call *Row) bool {
			// No later entry may relabel a call that ran.
			isRequest := call.Request != "" && call.Decision != wire.CallApproved
			return isRequest && call.AgentID == agentID && call.Request == text(data, "call")
		})
	}

	return w.Change(row, func(call *Row) {
		switch {
		case approves && (call.isOpen() || call.hasLapsed()):
			call.Decision = wire.CallUnused
			call.Granted = true
			call.Grant = entry.Index
			call.Expires = timeText(time.UnixMilli(number(data, "until")))
		case approves: // the wait has ended, and only the signer is new
			call.Grant = entry.Index
		case call.Decision == superseded: // the entry ends an approval that a later attempt has used
			return
		case signer == agentID:
			call.Decision = wire.CallDenied
			call.Withdrawal = entry.Index
			call.Granted = false
			return
		default:
			call.Decision = wire.CallRejected
			call.Rejection = entry.Index
			call.Reason, call.ReasonSum = textOrSum(data.At("reason"))
			call.Granted = false
		}

		if call.Approver != signer && call.Approver != outcome.ApprovalSigned {
			call.ApprovedBy = "" // it is the person of an earlier decision
		}
		call.Approver = signer
		call.ApprovedBy = cmp.Or(w.registrationOf(view, signer).owner, call.ApprovedBy)
	})
}

// supersede replaces the previous attempt of a call with next, which arrived at the given time.
func (w *Writer) supersede(next *Row, arrived time.Time) error {
	call := cmp.Or(next.Awaits, next.Used)
	if call == "" {
		return w.err
	}

	row := w.findWaiting(next.AgentID, call)
	if row == nil || row.Awaits != call {
		w.repeatApproval(next)
		return w.err
	}

	// The ledger was read before this line of the log. Its row is the same attempt, or a later one.
	if row.Record == "" && next.Record != "" && row.Ran >= Number(arrived) {
		return w.err
	}

	// Any step can claim meta.awaits. That must not hide a request, or a call that would do something else.
	onlyClaims := next.Used == "" && next.Request == ""
	isSameClaim := row.Request == "" && row.Tool == next.Tool && slices.Equal(row.Effects, next.Effects)
	if onlyClaims && !isSameClaim {
		return w.err
	}

	// A call that asks again after its time is a new one.
	if next.Used == "" && arrived.After(row.deadline()) {
		return w.Change(row, func(earlier *Row) {
			earlier.lapse()
			earlier.Awaits = ""
		})
	}

	next.Thread = cmp.Or(row.Thread, row.Ran)
	next.takeApproval(row)
	return w.Change(row, func(earlier *Row) {
		earlier.Thread = next.Thread
		earlier.Decision = superseded
		earlier.Granted = false
	})
}

// repeatsRequest reports whether a denied attempt waits for an approval that another session has requested. awaits is
// its meta.awaits. The region lists only the request, and the log of the agent's machine lists both.
func (w *Writer) repeatsRequest(attempt *Row, awaits string) bool {
	if awaits == "" || attempt.Decision != wire.CallDenied {
		return false
	}

	request := w.findWaiting(attempt.AgentID, awaits)
	return request != nil && request.Request == awaits && request.Tool == attempt.Tool
}

// ranUnderID selects the calls that ran with an approval for a short id. Another agent could use the same id, so it
// also takes an agent and its [Row.Instances].
const ranUnderID = `WHERE request = ?1 AND decision = '` + wire.CallApproved + `' AND (agent = ?2 OR replicas = ?3)`

// repeatApproval completes a call that uses an approval for several calls, after the first of them.
func (w *Writer) repeatApproval(next *Row) {
	if next.Used == "" {
		return
	}

	previous := w.find(ranUnderID, wire.ShortID(next.Used), next.AgentID, next.Instances)
	if previous != nil && previous.Request == next.Used {
		next.takeApproval(previous)
	}
}

// takeApproval gives a call that uses an approval what an earlier attempt knows about that approval.
func (r *Row) takeApproval(earlier *Row) {
	if r.Used == "" {
		return
	}

	r.Grant = cmp.Or(r.Grant, earlier.Grant)
	if r.ArgumentsState == wire.ArgumentsPrivate {
		r.RequestText = earlier.RequestText
	}
}

// joinThreads runs when the row of a log line takes the place of its proof's row. Each may have other attempts.
func (w *Writer) joinThreads(logged, proof *Row) {
	if proof.Thread == 0 {
		return
	}

	w.exec(`UPDATE calls SET thread = ? WHERE thread = ?`, proof.Thread, logged.Thread)
	logged.Thread = proof.Thread
}

// lapse ends a wait whose time is over.
func (r *Row) lapse() {
	if r.Decision == wire.CallPending {
		r.Decision = wire.CallExpired
	}
	r.Granted = false
}

const isDue = `INDEXED BY calls_ends WHERE ends <= ?`

// expire ends the waits whose time is over. While the index catches up, the decision may only be unread. So an expired
// attempt keeps [Row.Awaits], by which that answer finds it.
func (w *Writer) expire() {
	for {
		r := w.find(`WHERE ran = (SELECT ran FROM calls `+isDue+` LIMIT 1)`, w.index.now().UnixMilli())
		if r == nil || w.Change(r, (*Row).lapse) != nil {
			return
		}
	}
}

// expireDue runs before a search, because no entry says that a wait has ended, and a quiet ledger causes no write.
// It ignores errors: the search reports its own, and must also work on a full disk.
func (x *Index) expireDue(ctx context.Context) {
	var due bool
	err := x.db.QueryRowContext(ctx, `SELECT EXISTS (SELECT 1 FROM calls `+isDue+`)`, x.now().UnixMilli()).Scan(&due)
	if err == nil && due {
		_ = x.Write(ctx, func(*Writer) error { return nil })
	}
}

// onlyTried reports whether a machine has sent a step before its call, and learned that a person must decide. Its
// request follows, and stands for the call.
func onlyTried(entry *entry.Entry, meta *wire.CallMeta) bool {
	data := entry.Envelope.Payload.Data
	_, asks := data.Get("request")
	beforeCall := meta.EvaluatedBy != "" && meta.Verdict == "" && meta.Result == ""

	return beforeCall && !asks && meta.Awaits == "" && strings.HasPrefix(entry.Outcome.Reason, "approval-")
}
