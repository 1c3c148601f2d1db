package approval

import (
	"slices"
	"sync"

	"github.com/bizra/bizra/agent/policy"
)

// Stored follows the transaction that has stored the attempt. If the call has used an approval or a limit, its repeats
// share that until [Gate.Finished].
func (q *Inquiry) Stored() {
	if pending := q.att.Pending; pending.InLedger() {
		q.gate.confirmed.calls.add(q.att.Call, q.request.Call+pending.Input, pending.Record)
	}
}

// Finished notes that a call has its result, or with the id "" all calls of a session. A repeat needs a new approval.
func (g *Gate) Finished(session, id string) { g.confirmed.calls.forget(session, id) }

// isDuplicateOfRunningCall reports whether an earlier attempt of the call has used an approval or a limit, and has no result yet.
func (q *Inquiry) isDuplicateOfRunningCall() bool {
	call := q.att.Call
	logID := q.gate.confirmed.calls.find(call, q.request.Call+q.att.Pending.Input)
	if logID == "" || call.ID == "" || !call.MayRepeat() {
		return false
	}

	// Another process may have recorded the result. After an error, the call needs a new approval.
	return q.gate.recorder.IsRunning(q.att, logID)
}

// runningCallsMax is how many running calls with a signed approval a process remembers.
const runningCallsMax = 1000

// runningCalls has the calls that have used a signed approval and have no result yet. A repeat of one is allowed
// without using the approval again. That is a decision, so it must come from memory and not from a file.
type runningCalls struct {
	mu    sync.Mutex
	calls []runningCall // oldest first
}

type runningCall struct {
	agent, session, id string
	digest             string // of the request and the input
	logID              string // id in the log
}

func (a *runningCalls) add(call *policy.Call, digest, logID string) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if len(a.calls) == runningCallsMax {
		a.calls = a.calls[1:]
	}
	a.calls = append(a.calls, runningCall{
		agent:   call.Agent,
		session: call.Session,
		id:      call.ID,
		digest:  digest,
		logID:   logID,
	})
}

// find returns the log id of the newest attempt of a call that has used an approval, or "".
func (a *runningCalls) find(call *policy.Call, digest string) string {
	a.mu.Lock()
	defer a.mu.Unlock()

	for _, known := range slices.Backward(a.calls) {
		if known.agent == call.Agent && known.session == call.Session && known.id == call.ID && known.digest == digest {
			return known.logID
		}
	}
	return ""
}

// forget forgets a call, or all calls of a session if id is "".
func (a *runningCalls) forget(session, id string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.calls = slices.DeleteFunc(a.calls, func(known runningCall) bool {
		return known.session == session && (id == "" || known.id == id)
	})
}
