package outbox

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/budget"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/service/homefile"
	"github.com/bizra/bizra/service/store"
)

// States of a session in the ledger.
const (
	StateComputing  = "computing"
	StateValidated  = "validated"
	StateSuspended  = "suspended"
	StateFailed     = "failed"
	StateTerminated = "terminated"
)

// Observations of a tool call, for the NTU of its session.
const (
	ObservedDone    = 1.0
	ObservedUnknown = 0.5 // no result was reported
	ObservedFlawed  = 0.5 // a model's answer was cut, or has a tool call with invalid arguments
	ObservedFailed  = 0.0
)

// StepData is payload.data of a transition.
type StepData struct {
	To            string           `json:"to"`
	Operation     string           `json:"operation"`
	OperationType string           `json:"operation_type"`
	Intent        string           `json:"intent"`
	Task          string           `json:"task,omitempty"`
	Reason        string           `json:"reason,omitempty"`
	Input         any              `json:"input"`
	Effects       []effect.Effect  `json:"effects,omitzero"` // nil if the step is not a tool call
	Targets       effect.Targets   `json:"targets,omitzero"`
	Tool          string           `json:"tool,omitempty"`
	Cleared       []string         `json:"cleared,omitempty"` // ids of the conditions that were false
	Amounts       map[string]int64 `json:"amounts,omitempty"` // in millionths, by argument
	Request       json.RawMessage  `json:"request,omitempty"` // digest of a call that waits for a person
	Approval      string           `json:"approval,omitempty"`
	Meta          wire.CallMeta    `json:"meta"`
	Observation   *float64         `json:"observation,omitempty"`
	Spent         *budget.Amount   `json:"spent,omitempty"` // by a model call
}

// Step encodes the data for the outbox.
func (data *StepData) Step() store.Step {
	return store.Step{To: data.To, Data: homefile.Marshal(data), Spent: data.Spent}
}

// OperationType returns the mildest operation type that covers the effects.
func OperationType(effects []effect.Effect) string {
	does := func(verb effect.Verb) bool {
		return slices.ContainsFunc(effects, func(e effect.Effect) bool { return e.Does == verb })
	}
	switch {
	case does(effect.Run), does(effect.Send) && (does(effect.Write) || does(effect.Delete)):
		return "execute"
	case does(effect.Send):
		return "send"
	case does(effect.Delete):
		return "delete"
	case does(effect.Write):
		return "write"
	}

	return "read"
}

const (
	taskRead  = "lookup" // tasks with a known budget
	taskOther = "transform"
)

// Transition returns the data of a step that passes the gates of the default constitution.
func Transition(to, operation, operationType string, input any, description string) *StepData {
	data := &StepData{
		To:            to,
		Operation:     operation,
		OperationType: operationType,
		Intent:        strings.ReplaceAll(operation, "_", " "),
		Input:         input,
		Meta:          wire.CallMeta{Description: description},
	}
	if to == StateComputing {
		data.Task = taskOther
		if operationType == "read" {
			data.Task = taskRead
		}
	}

	return data
}

// Closing returns the step that ends a session in the ledger.
func Closing(t *store.Turn) store.Step { return ClosingData(t).Step() }

// ClosingData returns the data of [Closing]. The turn may be nil.
func ClosingData(t *store.Turn) *StepData {
	counts := map[string]int{}
	if t != nil {
		counts = map[string]int{"denied": t.Denied, "withheld": t.Withheld, "failed": t.Failed, "unknown": t.Unknown}
	}
	return Transition(StateTerminated, "close_session", "session", counts, "Ends the session of an agent's turn.")
}

// detour returns the state that a session needs a step of its own for, before it can change from one state to another.
// It returns "" if there is none, which is the usual case: data.via names the states in between.
func detour(from, to string) string {
	switch {
	case from == StateComputing && to != StateValidated && to != StateFailed:
		return StateFailed // a call without a result counts as failed
	case from != StateComputing && to == StateValidated:
		return StateComputing // the call is in another ledger
	}
	return ""
}

// moveSession returns the step of a detour.
func moveSession(to string) store.Step {
	const description = "Leads the session from one tool call to the next."
	data := Transition(to, "move_session", "session", map[string]string{"to": to}, description)
	data.Observation = new(ObservedDone)
	if to == StateFailed {
		data.Reason = "a call has no result"
		data.Observation = new(ObservedUnknown)
	} else {
		data.OperationType = "read" // the only type that a step to computing may have without effects
	}
	return data.Step()
}

// fullTexts returns the fields of payload.data that have a full text. They are sent beside the envelope, even if the
// configuration has changed since. All other texts are constants of this package.
func fullTexts(data pci.Value) (fields []string) {
	if _, full := data.At("input").Get("text"); full {
		fields = append(fields, "input")
	}
	if _, full := data.At("meta", "output").Get("text"); full {
		fields = append(fields, "meta.output")
	}
	return fields
}

// ResultIn returns the result of a call by the data of its first step: "none" if it was not allowed to run, and "" if
// the step does not say.
func ResultIn(data pci.Value, meta *wire.CallMeta) string {
	observation, observed := data.At("observation").Float64()
	switch {
	case meta.Result != "":
		return meta.Result
	case meta.Verdict == wire.VerdictDenied || meta.Verdict == wire.VerdictWithheld:
		return "none"
	case !observed:
		return ""
	case observation == ObservedFailed:
		return store.ResultFailed
	}
	return store.ResultDone
}
