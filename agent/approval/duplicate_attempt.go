package approval

import (
	"slices"
	"sync"

	"github.com/bizra/bizra/agent/policy"
)

// RememberRunningCall must be called after the attempt is stored. If the call was submitted ahead, it remembers the
// call, so that duplicate attempts are allowed under the same receipt until [Gate.ForgetRunningCalls].
func (q *Inquiry) RememberRunningCall() {
	if pending := q.att.Pending; pending.InLedger() {
		q.gate.confirmed.calls.add(q.att.Call, q.request.Call+pending.Input, pending.Record)
	}
}

// ForgetRunningCalls forgets a call that has its result, or all calls of a session if id is "". A further attempt then
// needs its own approval.
func (g *Gate) ForgetRunningCalls(session, id string) { g.confirmed.calls.forget(session, id) }

// isDuplicateOfRunningCall reports whether an earlier attempt of the same call has the region's receipt, and no result
// yet.
func (q *Inquiry) isDuplicateOfRunningCall() bool {
	call := q.att.Call
	logID := q.gate.confirmed.calls.find(call, q.request.Call+q.att.Pending.Input)

	// A call without an ID can't be told from a second run. The gateway and a proxy never ask twice about one call.
	if logID == "" || call.ID == "" || !call.MayRepeat() {
		return false
	}

	// Another process may have recorded the result. After an error, the call needs a new approval.
	return q.gate.recorder.IsRunning(q.att, logID)
}

// runningCallsMax is the number of running calls that a process remembers.
const runningCallsMax = 1000

// runningCalls holds the calls that have the region's receipt and no result yet. A duplicate attempt of one is allowed
// without spending another approval, so the list is in memory, where an agent cannot forge it.
type runningCalls struct {
	mu    sync.Mutex
	calls []runningCall // oldest first
}

type runningCall struct {
	agent, session, id string
	digest             string // of the request and the input
	logID              string // ID of the call's record in the log
}

// add remembers a running call. If the list is full, it drops the oldest one.
func (r *runningCalls) add(call *policy.Call, digest, logID string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if len(r.calls) == runningCallsMax {
		r.calls = r.calls[1:]
	}
	r.calls = append(r.calls, runningCall{
		agent:   call.Agent,
		session: call.Session,
		id:      call.ID,
		digest:  digest,
		logID:   logID,
	})
}

// find returns the log ID of the latest running call with the same agent, session, ID and digest, or "".
func (r *runningCalls) find(call *policy.Call, digest string) string {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, known := range slices.Backward(r.calls) {
		if known.agent == call.Agent && known.session == call.Session && known.id == call.ID && known.digest == digest {
			return known.logID
		}
	}
	return ""
}

// forget removes a call, or all calls of a session if id is "".
func (r *runningCalls) forget(session, id string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.calls = slices.DeleteFunc(r.calls, func(known runningCall) bool {
		return known.session == session && (id == "" || known.id == id)
	})
}
