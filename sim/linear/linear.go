// Package linear checks whether a session's history is linearizable. It models the session head as a register with read
// and compare-and-swap operations, and uses Porcupine to search for an ordering that explains all results and respects
// real time.
//
// A chain of steps that shares one Raft entry counts as a single operation. For steps that received no response, the
// caller must determine the outcome from the ledger.
package linear

import (
	"fmt"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
)

// Input is a read of a session's head, or a step from the expected head.
type Input struct {
	Read   bool
	Expect string // "" opens the session
}

// Output is the result of an operation.
type Output struct {
	Won  bool   // whether the step was accepted
	Head string // read or created
}

// Operation is a client's operation with its start and end times, in any unit.
type Operation = porcupine.Operation

// Model returns the model of one session.
func Model() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return "" },
		Step: func(state, input, output any) (bool, any) {
			in := input.(Input)    //nolint:errcheck // operations are made of these alone
			out := output.(Output) //nolint:errcheck // operations are made of these alone
			switch {
			case in.Read:
				return out.Head == state, state
			case out.Won:
				return in.Expect == state, out.Head
			default:
				return in.Expect != state, state
			}
		},
		DescribeOperation: func(input, output any) string {
			in := input.(Input)    //nolint:errcheck // operations are made of these alone
			out := output.(Output) //nolint:errcheck // operations are made of these alone
			if in.Read {
				return fmt.Sprintf("read %.6s", out.Head)
			}
			return fmt.Sprintf("step from %.6s: %v %.6s", in.Expect, out.Won, out.Head)
		},
	}
}

// CheckHistory searches for a linearization of a session's history. The result is unknown if it finds none within the
// limit.
func CheckHistory(history []Operation, limit time.Duration) porcupine.CheckResult {
	return porcupine.CheckOperationsTimeout(Model(), history, limit)
}

// OutcomeOf reports whether a step won. It returns ok = false for refusals that have nothing to do with other steps.
func OutcomeOf(r *fsm.Receipt) (won, ok bool) {
	switch r.Code {
	case pci.Success:
		return true, true
	case pci.RejectStateMismatch:
		return false, true
	case pci.RejectInvariantFailed: // opened already
		return false, r.Action == action.SessionOpen
	default:
		return false, false
	}
}

// Tip is a node of a session. The zero Tip is that of a session that is not open.
type Tip struct{ Head, State string }

// Step is a signed step from one node to the next.
type Step struct {
	Envelope *pci.Envelope
	From, To Tip
}

// Chain signs n steps of a session, each on the one before it: tool calls, after a session.open with this data if
// needed.
func Chain(agent *fsmtest.Sender, open map[string]any, from Tip, n int) []Step {
	id := fmt.Sprint(open["session"])
	steps := make([]Step, n)
	for i := range steps {
		actionName := action.SessionTransition
		to := "computing"
		data := open
		switch from.State {
		case "":
			actionName = action.SessionOpen
			to = "init"
		case "computing":
			data = fsmtest.Transition(id, to, "previous", "done")
		default:
			data = fsmtest.Transition(id, to)
		}

		e := agent.Sign(actionName, data, from.Head)
		steps[i] = Step{Envelope: e, From: from, To: Tip{fmt.Sprintf("%x", e.Digest()), to}}
		from = steps[i].To
	}

	return steps
}
