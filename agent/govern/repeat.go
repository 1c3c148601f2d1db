package govern

import (
	"context"
	"os"
	"slices"
	"sync"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/durable"
)

// An integration may ask twice about one call, for example after it lost the answer. The stored answers say which calls
// are recorded already. An agent may find a way to write them, so they never decide: a repeat is judged again, and is
// not recorded if it gets the same answer. A call without an id has no repeats.

// callKeys are digests that are equal for a message and its repeats. They ignore the agent, which two integrations may
// name differently.
type callKeys struct {
	question string
	result   string // it ignores the folder, which the call may have changed
}

func (g *Governor) keysOf(call *Call) callKeys {
	const digits = 32
	names := homefile.Marshal([]string{call.Session, call.ID, call.Tool})
	result := g.Keyed("repeat", string(call.Input.AppendCanonical(names)))[:digits]
	return callKeys{question: g.Keyed("question", result+call.Folder)[:digits], result: result}
}

// summary is equal for two decisions that need only one record.
func (d *Decision) summary() string { return string(d.Verdict) + d.Approval }

// isRepeat reports whether an attempt needs no record, because the last one about its call got the same answer.
func isRepeat(tx *store.Tx, att *attempt, last store.Answer, decision Decision) bool {
	if last.Said != decision.summary() || att.pending.inLedger() || !att.call.mayRepeat() {
		return false
	}
	if att.waits || att.refused { // see [attempt.isOnlyPolling]
		return false
	}
	if decision.Verdict == effect.Deny {
		return true
	}

	// If the earlier call is recorded already, this answer lets it run again. And if another agent or process has asked
	// about it, there are two calls that happen to have one id.
	earlier := readPending(tx, att.pending.Key, last.Record)
	return earlier != nil && !earlier.Overdue && earlier.isOf(att.pending.Agent, att.pending.Owner)
}

// lockCall waits until no other goroutine or process decides about a call with this id. The calls share 256 files.
func (g *Governor) lockCall(ctx context.Context, call *Call) (*os.File, error) {
	name := homefile.KeyOf(call.Session + "\x00" + call.ID)[:2]
	return durable.Lock(ctx, g.Path("locks", name), durable.LockPoll)
}

// runsApproved reports whether an earlier attempt of a call has used an approval or a limit, and has no result yet.
func (g *Governor) runsApproved(att *attempt) (runs bool) {
	record := g.approved.find(att.call, att.request.Call+att.pending.Input)
	if record == "" || att.call.ID == "" || !att.call.mayRepeat() {
		return false
	}

	// Another process may have recorded the result. After an error, the call needs a new approval.
	_ = g.Store.View(func(tx *store.Tx) { runs = readPending(tx, att.pending.Key, record) != nil })
	return runs
}

// approvedMax is how many running calls with a signed approval a process remembers.
const approvedMax = 1000

// approvedCalls has the calls that have used a signed approval and have no result yet. A repeat of one is allowed
// without using the approval again. That is a decision, so it must come from memory and not from a file.
type approvedCalls struct {
	mu    sync.Mutex
	calls []approvedCall // oldest first
}

type approvedCall struct {
	agent, session, id string
	digest             string // of the request and the input
	record             string // id in the log
}

func (a *approvedCalls) add(call *Call, pending *pendingCall) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if len(a.calls) == approvedMax {
		a.calls = a.calls[1:]
	}
	a.calls = append(a.calls, approvedCall{
		agent:   call.Agent,
		session: call.Session,
		id:      call.ID,
		digest:  pending.Request.Call + pending.Input,
		record:  pending.Record,
	})
}

// find returns the log id of the newest attempt of a call that has used an approval, or "".
func (a *approvedCalls) find(call *Call, digest string) string {
	a.mu.Lock()
	defer a.mu.Unlock()

	for _, known := range slices.Backward(a.calls) {
		if known.agent == call.Agent && known.session == call.Session && known.id == call.ID && known.digest == digest {
			return known.record
		}
	}
	return ""
}

// forget forgets a call, or all calls of a session if id is "".
func (a *approvedCalls) forget(session, id string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.calls = slices.DeleteFunc(a.calls, func(known approvedCall) bool {
		return known.session == session && (id == "" || known.id == id)
	})
}
