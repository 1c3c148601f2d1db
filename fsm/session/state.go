package session

import (
	"slices"

	"github.com/bizra/bizra/fsm/enum"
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

// ParseState returns the state with a name, or false.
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

// Successors lists the states to which a standard step may lead from s. The caller must not change the list.
func (s State) Successors() []State {
	if int(s) >= len(successors) {
		return nil
	}
	return successors[s]
}

// StepAllowed reports whether a standard step may lead from one state to another.
func StepAllowed(from, to State) bool { return slices.Contains(from.Successors(), to) }

// ViaMax is the number of states that one step may pass through.
const ViaMax = 2

// Passable reports whether a step may pass through the state. No gate and no count depends on a step into such a state.
// Computing is not one, because the rules judge a step into it. Nor is Failed, because such steps are counted.
func (s State) Passable() bool {
	return s == Active || s == Committed || s == Recovered || s == Resumed
}

// Toward returns the first state on the shortest path of standard steps from s to another state, or false.
func (s State) Toward(to State) (State, bool) {
	// This is a breadth-first search. For each state that it has reached, first has the first step on the way there.
	first := map[State]State{}
	queue := []State{s}
	for len(queue) > 0 {
		at := queue[0]
		queue = queue[1:]

		for _, next := range at.Successors() {
			if _, reached := first[next]; reached {
				continue
			}

			first[next] = first[at]
			if at == s {
				first[next] = next
			}
			if next == to {
				return first[next], true
			}
			queue = append(queue, next)
		}
	}

	return 0, false
}

// Type is the type of the step that made a node.
type Type uint8

// The types of steps.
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
