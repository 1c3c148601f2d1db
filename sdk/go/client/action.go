package client

import (
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/detached"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/session"
	"github.com/bizra/bizra/pci"
)

// Action describes something that an agent wants to do. The region refuses an action without enough description, so set
// Operation, Input and Description. [Sender.Texts] decides where Input and Description are stored. By default they are
// outside the ledger, and can be erased.
type Action struct {
	Operation   string // what the agent does, such as "deploy the shop"; it stays in the ledger for ever
	Type        string // read, write, delete, send, or another word if it may do several of these; default: execute
	Input       any    // arguments of the action; encoding/json must be able to encode them
	Description string // for people who read the record
	// Effects are what the action changes or reads. If they are nil, they are derived from a command, or signed as
	// unknown: see [Payload.WithEffects].
	Effects []effect.Effect
	// Targets give the measured SNR. With noise, one of the effects must have the origin [effect.Outside].
	Targets effect.Targets

	Task     string // chooses the tier of the budget, such as analyze; default: transform
	Tokens   int64  // to charge to the budget
	Resource string // compute resource that the action needs a license for, such as gpu
	Units    int64  // of that resource
	Approval string // [Grant.Call] of a person's approval, if a rule requires one; see [Client.WithApproval]

	Tool    string           // the name by which rules select the action; default: Operation
	Amounts map[string]int64 // the arguments that limits add up, in millionths; see [effect.AmountUnit]
	Cleared []string         // [effect.Condition.ID] of the conditions that the agent found false; all others apply

	request *detached.Text // what approvers read, if the action only asks
}

// Transition returns the payload that takes a session to a state with this action. The state of a running action is
// computing. via are the states that it passes through. A [Chain] finds them by itself.
func (a Action) Transition(id string, to session.State, via ...session.State) (*Payload, error) {
	data := a.data()
	var names []string
	for _, state := range via {
		names = append(names, state.String())
		data["via"] = names
	}
	if a.request == nil {
		return transition(id, to, data)
	}

	digest, err := a.request.Digest()
	if err != nil {
		return nil, fmt.Errorf("write the call for its approvers: %w", err)
	}
	data["request"] = digest.Fields()

	payload, err := transition(id, to, data)
	if err == nil {
		payload.request = a.request
	}
	return payload, err
}

func (a Action) data() map[string]any {
	data := map[string]any{
		"operation": a.Operation, "operation_type": cmp.Or(a.Type, "execute"), "intent": a.Operation,
		"input": a.Input, "meta": map[string]any{"description": a.Description},
	}
	if a.Effects != nil {
		data["effects"] = membersOf(effect.Normalize(a.Effects))
	}
	if a.Targets.Rated() {
		data["targets"] = a.Targets.Fields()
	}
	if a.Tool != "" {
		data["tool"] = a.Tool
	}
	if len(a.Amounts) > 0 {
		data["amounts"] = a.Amounts
	}
	if len(a.Cleared) > 0 {
		data["cleared"] = a.Cleared
	}
	if a.Task != "" {
		data["task"] = a.Task
	}
	if a.Approval != "" {
		data["approval"] = a.Approval
	}
	if a.Tokens != 0 {
		data["use"] = map[string]any{"tokens": a.Tokens}
	}
	if a.Resource != "" {
		data["resource"] = map[string]any{"type": a.Resource, "quantity": a.Units}
	}
	return data
}

// Move returns the action of a transition that only leads a session from one action to the next.
func Move() Action {
	return ownAction("move_session", "Leads the session from one action to the next.")
}

func ownAction(operation, description string) Action {
	return Action{Operation: operation, Type: "session", Input: map[string]any{}, Description: description}
}

// Opening returns the payload that opens a session.
func Opening(id string) (*Payload, error) {
	return payloadOf(action.SessionOpen, map[string]any{"session": id})
}

func transition(id string, to session.State, data map[string]any) (*Payload, error) {
	data["session"] = id
	data["to"] = to.String()
	return payloadOf(action.SessionTransition, data)
}

func payloadOf(action string, data map[string]any) (*Payload, error) {
	text, err := json.Marshal(data) // Input may have any type
	p := &Payload{Action: action}
	if err == nil {
		p.Data, err = pci.Parse(text, pci.Limits{})
	}
	if err != nil {
		return nil, fmt.Errorf("write the data of a proof: %w", err)
	}
	return p, nil
}
