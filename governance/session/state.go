package session

import (
	"slices"

	"github.com/bizra/bizra/internal/enum"
)

// State is the state of a session's node.
type State uint8

// The states of a session.
const (
	Init State = iota
	Active
	Computing
	Validated
	Committed
	Suspended
	Resumed
	Failed
	Recovered
	Terminated
)

//nolint:gochecknoglobals // constant
var states = enum.Names[State]{Kind: "state", List: []string{
	Init:       "init",
	Active:     "active",
	Computing:  "computing",
	Validated:  "validated",
	Committed:  "committed",
	Suspended:  "suspended",
	Resumed:    "resumed",
	Failed:     "failed",
	Recovered:  "recovered",
	Terminated: "terminated",
}}

func (s State) String() string { return states.String(s) }

// ParseState returns the state with the given name and reports whether it exists.
func ParseState(name string) (s State, ok bool) { return states.Parse(name) }

//nolint:gochecknoglobals // constant
var successors = [...][]State{
	Init:       {Active, Terminated},
	Active:     {Computing, Suspended, Failed, Terminated},
	Computing:  {Validated, Failed},
	Validated:  {Committed, Failed},
	Committed:  {Active, Terminated},
	Suspended:  {Resumed, Terminated},
	Resumed:    {Active},
	Failed:     {Recovered, Terminated},
	Recovered:  {Active},
	Terminated: nil,
}

// Successors returns the states that a standard step can move to from s. The caller must not modify the returned slice.
func (s State) Successors() []State {
	if int(s) >= len(successors) {
		return nil
	}
	return successors[s]
}

// StepAllowed reports whether a standard step can move from one state to another.
func StepAllowed(from, to State) bool { return slices.Contains(from.Successors(), to) }

// Result is the outcome of a tool call, as reported by its sender in data.previous of the next step.
type Result string

// The results of a call.
const (
	NotReported  Result = ""
	ResultDone   Result = "done"
	ResultFailed Result = "failed"
)

// canPassThrough reports whether a step may pass through s implicitly, on its way to another state. The other states
// assert something: that a tool call was allowed, that the call has a result, or that the session was paused.
func (s State) canPassThrough() bool {
	return s == Active || s == Committed || s == Recovered || s == Resumed
}

// PathTo returns the intermediate states that a single step of a session passes through from s to the target state, and
// reports whether a path exists.
//
// The previous argument is the reported result of the running tool call, so it is valid only in the computing state. A
// call that is done leads to validated. A call with no reported result ends in the failed state, unless the step itself
// leads to validated.
func (s State) PathTo(to State, previous Result) (via []State, ok bool) {
	if s != Computing {
		if previous != NotReported {
			return nil, false
		}
		return s.appendPathTo(to, nil)
	}

	resultState := Failed
	if previous == ResultDone || (previous == NotReported && to == Validated) {
		resultState = Validated
	}
	if to == Validated || to == Failed {
		return nil, to == resultState
	}
	return resultState.appendPathTo(to, []State{resultState})
}

// appendPathTo appends the session states that a step passes through implicitly between s and to, and reports whether a
// path exists. The path is unique and the loop ends, because no state has more than one successor that can be passed
// through, and active has none.
func (s State) appendPathTo(to State, via []State) (_ []State, ok bool) {
	for !StepAllowed(s, to) {
		next := slices.IndexFunc(s.Successors(), State.canPassThrough)
		if next < 0 {
			return nil, false
		}
		s = s.Successors()[next]
		via = append(via, s)
	}
	return via, true
}

// Targets lists the states that one step of a session can reach from s, if it reports no result of a tool call in
// data.previous.
func (s State) Targets() (targets []State) {
	for to := Active; to <= Terminated; to++ {
		if _, ok := s.PathTo(to, NotReported); ok {
			targets = append(targets, to)
		}
	}
	return targets
}

// Type is the type of step that created a node.
type Type uint8

// Step types.
const (
	Genesis Type = iota
	Standard
	Recovery
	Branch
	Merge
	Rollback
)

//nolint:gochecknoglobals // constant
var types = enum.Names[Type]{Kind: "type", List: []string{
	Genesis: "genesis", Standard: "standard", Recovery: "recovery", Branch: "branch",
	Merge: "merge", Rollback: "rollback",
}}

func (t Type) String() string { return types.String(t) }
