package client

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
)

// Action is a tool call. Only Tool is required, and the region derives the call's effects from Input.
// [Sender.Texts] decides where Input and Description are stored. By default they are erasable attachments.
type Action struct {
	Tool        string // such as Bash or refund; rules select the call by it, and it stays in the ledger permanently
	Input       any    // the tool's arguments; encoding/json must be able to encode them
	Description string // for people who read the record

	// Previous is the result of the session's running call. Leave it empty if that is not known. A [Recorder] sets it.
	Previous session.Result
	// Tier chooses the budget in a session's first call: nano, micro, meso, macro or mega.
	Tier string

	// Effects are what the caller knows that the call does. The region adds what it finds. An empty list that is not
	// nil claims that the call changes nothing. See also [Payload.WithEffects].
	Effects []effect.Effect
	// Targets give the measured SNR. With noise, one of the effects must have the origin [effect.Outside].
	Targets effect.Targets

	Resource string // compute resource that the action needs a license for, such as gpu
	Units    int64  // of that resource
	Approval string // [Grant.Call] of a person's approval, if a rule requires one; see [Client.WithApproval]

	// Seed is a secret from which the salts of the attachments are derived; if it is zero, they are random. An approval
	// binds the digests, so an approved call needs it. [Client.WithApproval] sets it.
	Seed [32]byte

	// The region derives these from Input. They matter for a private input, and for conditions that need more than it.
	Amounts map[string]int64 // the arguments that limits add up, in millionths; see [effect.AmountUnit]
	Cleared []string         // [effect.Condition.ID] of the conditions that the agent found false; all others apply

	request *attachment.Text // what approvers read, if the action only asks
	result  session.Result   // of a call that has already run
	took    time.Duration
}

// Transition returns the payload that takes a session to a state. A tool call leads to computing. For any other state,
// leave out the fields that describe a call. The region finds the path from the session's current state.
func (a Action) Transition(id string, to session.State) (*Payload, error) {
	data := a.data()
	if a.Previous != session.NotReported {
		data["previous"] = a.Previous
	}
	if a.Tier != "" {
		data["tier"] = a.Tier
	}
	if a.request != nil {
		digest, err := a.request.Digest()
		if err != nil {
			return nil, fmt.Errorf("write the call for its approvers: %w", err)
		}
		data["request"] = digest.Fields()
	}

	payload, err := transition(id, to, data)
	if err == nil {
		payload.request = a.request
		payload.seed = a.Seed
	}
	return payload, err
}

// data returns the fields that describe the call itself, wherever it stands in a session.
func (a Action) data() map[string]any {
	data := map[string]any{}
	if a.Input != nil {
		data["input"] = a.Input
	}
	if meta := a.meta(); len(meta) > 0 {
		data["meta"] = meta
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
	if a.Approval != "" {
		data["approval"] = a.Approval
	}
	if a.Resource != "" {
		data["resource"] = map[string]any{"type": a.Resource, "quantity": a.Units}
	}
	return data
}

func (a Action) meta() map[string]any {
	meta := map[string]any{}
	if a.Description != "" {
		meta["description"] = a.Description
	}
	if a.result != session.NotReported {
		meta["result"] = a.result
		meta["took_ms"] = a.took.Milliseconds()
	}
	return meta
}

// OpenPayload returns the payload that opens a session without a call. A first call also opens its session.
func OpenPayload(id string) (*Payload, error) {
	return payloadOf(action.SessionOpen, map[string]any{"session": id})
}

func transition(id string, to session.State, data map[string]any) (*Payload, error) {
	data["session"] = id
	if to != session.Computing {
		data["to"] = to.String()
	}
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
