package callindex

import (
	"cmp"
	"context"
	"encoding/hex"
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

// An attempt that waits for a person never runs. Its row shows the decision: approved, rejected or expired. When a
// later attempt asks again or uses the approval, that one stands for the call, and the earlier one has only "asked". So
// each call counts once, however many replicas have tried it.

// waitingFor is how long a call waits unless a rule says otherwise.
const waitingFor = 24 * time.Hour

// isOpen reports whether the attempt waits for a person, or for its repetition.
func (r *Row) isOpen() bool { return r.Decision == wire.CallPending || r.Granted }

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

// findPending returns the latest attempt that an approval would be for, or nil. It considers only an agent and its
// replicas, because another agent could name the same call in its proofs.
//
// If agentID is "", it considers the attempts that the machine's log has shown so far. The ledger may have a later one
// already, which a decision in the log is not about.
func (w *Writer) findWaiting(agentID, awaits string) *Row {
	return w.find(`WHERE awaits = ?1 AND ((?2 = '' AND record IS NOT NULL) OR agent = ?2 OR replicas = ?3)`,
		short(awaits), agentID, w.agents[agentID].replicas)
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
		r.Granted = true
		change(r)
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
		row = w.findInEntry(number(data, "request"), func(r *Row) bool {
			return r.AgentID == agentID && r.Request != "" && r.Request == text(data, "call")
		})
	}

	return w.Change(row, func(r *Row) {
		switch {
		case approves && (r.isOpen() || r.Decision == wire.CallExpired):
			r.Decision = wire.CallApproved
			r.Granted = true
		case approves:
		// The wait has ended, and only the signer is new.
		case signer == agentID:
			r.Decision = wire.CallDenied
			r.Granted = false
			return
		default:
			r.Decision = wire.CallRejected
			r.Rejection = entry.Index
			r.Granted = false
		}

		if r.Approver != signer && r.Approver != outcome.ApprovalSigned {
			r.ApprovedBy = "" // it is the person of an earlier decision
		}
		r.Approver = signer
		r.ApprovedBy = cmp.Or(w.registrationOf(view, signer).owner, r.ApprovedBy)
	})
}

// supersede ends the wait of the attempt before next, which arrived at the given time.
func (w *Writer) supersede(next *Row, arrived time.Time) error {
	call := cmp.Or(next.Awaits, next.Used)
	if call == "" {
		return w.err
	}

	row := w.findWaiting(next.AgentID, call)

	// The ledger was read before this line of the log. Its row is the same attempt, or a later one.
	if row != nil && row.Record == "" && next.Record != "" && row.Ran >= Number(arrived) {
		return w.err
	}

	return w.Change(row, func(earlier *Row) {
		// A call that asks again after its time is a new one.
		missed := earlier.Decision != wire.CallApproved && next.Used == "" && arrived.After(earlier.deadline())
		earlier.Granted = false
		earlier.Decision = wire.CallAsked
		if missed {
			earlier.Decision = wire.CallExpired
		}
	})
}

const isDue = `INDEXED BY calls_ends WHERE ends <= ?`

// expire ends the waits whose time is over. While the index catches up, the decision may only be unread. So an expired
// attempt keeps [Row.Awaits], by which that answer finds it.
func (w *Writer) expire() {
	end := func(r *Row) {
		r.Decision = wire.CallExpired
		if r.Granted {
			r.Decision = wire.CallAsked
		}
		r.Granted = false
	}

	for {
		r := w.find(`WHERE ran = (SELECT ran FROM calls `+isDue+` LIMIT 1)`, time.Now().UnixMilli())
		if r == nil || w.Change(r, end) != nil {
			return
		}
	}
}

// expireDue runs before a search, because no entry says that a wait has ended, and a quiet ledger causes no write.
// It ignores errors: the search reports its own, and must also work on a full disk.
func (x *Index) expireDue(ctx context.Context) {
	var due bool
	err := x.db.QueryRowContext(ctx, `SELECT EXISTS (SELECT 1 FROM calls `+isDue+`)`, time.Now().UnixMilli()).Scan(&due)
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
