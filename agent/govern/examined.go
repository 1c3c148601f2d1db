package govern

import (
	"slices"
	"sync"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/guard/origin"
)

// Limits of [examinedCalls]. A call beyond them is examined again for its result.
const (
	examinedMax           = 256
	examinedInputBytesMax = 16 << 10
)

// examinedCalls has what the guard found about the latest calls that may run, until their results are reported.
type examinedCalls struct {
	mu    sync.Mutex
	calls []examinedCall // oldest first
}

type examinedCall struct {
	key    examinedKey
	traced *origin.Call
	isRead bool // see [policy.Ruling.MayChange]
}

// examinedKey has the input and the directory, because another hook or the call itself may change them.
type examinedKey struct {
	session, id, tool, dir string
	input                  string // in canonical form
}

func examinedKeyOf(call *policy.Call) examinedKey {
	input := call.Input.Canonical()
	return examinedKey{session: call.Session, id: call.ID, tool: call.Tool, dir: call.Dir, input: input}
}

func (e *examinedCalls) add(call *policy.Call, ruled *policy.Ruling) {
	if len(call.Input.Canonical()) > examinedInputBytesMax {
		return
	}
	added := examinedCall{key: examinedKeyOf(call), traced: ruled.Traced, isRead: !ruled.MayChange(call)}

	e.mu.Lock()
	defer e.mu.Unlock()

	// The files that the guard has read may have changed since an earlier attempt.
	e.calls = slices.DeleteFunc(e.calls, func(known examinedCall) bool { return known.key == added.key })
	if len(e.calls) == examinedMax {
		e.calls = slices.Delete(e.calls, 0, 1)
	}
	e.calls = append(e.calls, added)
}

// take removes and returns what is known about a call. That is the zero value if nothing is.
func (e *examinedCalls) take(call *policy.Call) examinedCall {
	key := examinedKeyOf(call)

	e.mu.Lock()
	defer e.mu.Unlock()

	at := slices.IndexFunc(e.calls, func(known examinedCall) bool { return known.key == key })
	if at < 0 {
		return examinedCall{}
	}

	found := e.calls[at]
	e.calls = slices.Delete(e.calls, at, at+1)
	return found
}
