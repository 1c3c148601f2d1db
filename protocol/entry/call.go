package entry

import (
	"slices"

	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
)

// Values of data.meta.result indicating that a call did not run. These cannot be reported in data.previous.
const (
	resultRefused = "refused"
	resultBlocked = "blocked"
)

// IsCall reports whether the entry contains a tool call, or the record of a call that the region did not evaluate.
func (e *Entry) IsCall() bool {
	isTransition := e.Envelope != nil && e.Envelope.Payload.Action == action.SessionTransition
	return isTransition && e.Envelope.Payload.Data.At("tool").String() != ""
}

// Grant returns the index of the approval.grant entry that an accepted proof used, or 0.
func (e *Entry) Grant() int64 {
	// A later gate can deny a proof after FATE has found its approval. That approval was not used.
	if e.Outcome.Code != pci.Success || e.Outcome.Ruling == nil {
		return 0
	}
	return e.Outcome.Ruling.Grant
}

// AwaitsResult reports whether the entry contains an accepted call whose result can only be reported by a later step. A
// call that was recorded after it ran carries its own result.
func (e *Entry) AwaitsResult() bool {
	if !e.IsCall() || e.Outcome.Code != pci.Success || e.Outcome.State != session.Computing.String() {
		return false
	}

	own := session.Result(e.ownResult())
	return own != session.ResultDone && own != session.ResultFailed
}

// Ends reports whether the entry is the step that consumed the tip of a call. A ledger has at most one such entry.
func (e *Entry) Ends(call *Entry) bool {
	if e.Envelope == nil || e.Outcome.Code != pci.Success || e.Index <= call.Index {
		return false
	}
	if call.Outcome.Head == "" || e.Outcome.Session != call.Outcome.Session {
		return false
	}

	payload := &e.Envelope.Payload
	switch payload.Action {
	case action.SessionTransition, action.SessionRollback:
		return payload.StateHash == call.Outcome.Head
	case action.SessionMerge:
		isCall := func(head pci.Value) bool { return head.String() == call.Outcome.Head }
		return slices.ContainsFunc(payload.Data.At("heads").Elems(), isCall)
	default: // a branch leaves the tip in place
		return false
	}
}

// ResultOf returns the result that the agent reported for a call: done, failed, refused, blocked, or "" if it reported
// none. end is the entry that ends the call (see [Entry.Ends]), or nil.
func ResultOf(call, end *Entry) string {
	if end == nil || !call.AwaitsResult() || end.Envelope.Payload.Action != action.SessionTransition {
		return call.ownResult()
	}

	data := end.Envelope.Payload.Data
	previous := session.Result(data.At("previous").String())
	to := data.At("to").String()
	switch {
	case previous == session.ResultDone, to == session.Validated.String():
		return string(session.ResultDone)
	case previous == session.ResultFailed, to == session.Failed.String():
		return string(session.ResultFailed)
	case !end.IsCall() && end.ownResult() != "": // the meta of the next call is about that call
		return end.ownResult()
	default:
		return call.ownResult()
	}
}

// ownResult returns data.meta.result, or "" if that is not one of the results of [ResultOf].
func (e *Entry) ownResult() string {
	switch result := e.Envelope.Payload.Data.At("meta", "result").String(); result {
	case string(session.ResultDone), string(session.ResultFailed), resultRefused, resultBlocked:
		return result
	default:
		return ""
	}
}
