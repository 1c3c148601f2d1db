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

// Action describes a tool call. Only Tool is required; the region derives the call's effects from Input.
// [Sender.Attachments] controls where Input and Description are stored. By default they are erasable attachments.
type Action struct {
	Tool        string // tool name, such as Bash or refund; matched by rules and stored in the ledger permanently
	Input       any    // tool arguments; must be encodable by encoding/json
	Description string // human-readable description for the audit log

	// Previous is the result of the session's running call, or empty if unknown. A [Recorder] sets it automatically.
	Previous session.Result
	// Tier selects the budget on a session's first call: nano, micro, meso, macro, or mega.
	Tier string

	// Effects lists the call's known effects. The region adds any others that it detects. An empty, non-nil list
	// declares that the call changes nothing. See also [Payload.WithEffects].
	Effects []effect.Effect
	// Targets determines the measured SNR. If it includes noise, one of the effects must have origin [effect.Outside].
	Targets effect.Targets

	Resource string // compute resource for which the action requires a license, such as gpu
	Units    int64  // number of units of Resource
	Approval string // [Grant.Call] of the approval, if a rule requires one; see [Client.WithApproval]

	// Seed is the secret from which attachment salts are derived. If it is zero, the salts are random. An approved call
	// requires a seed because the approval is bound to the digests. [Client.WithApproval] sets it.
	Seed [32]byte

	// The region derives these fields from Input. Set them if the input is private or a condition depends on more than
	// the input.
	Amounts map[string]int64 // arguments that count toward limits, in millionths; see [effect.AmountUnit]
	Cleared []string         // [effect.Condition.ID] of each condition the agent found false; all others apply

	request *attachment.Attachment // the text for approvers; it is sent unless Approval is set
	result  session.Result         // set by [Recorder.Add] for a call that has already run
	took    time.Duration          // duration of that call
}

// Transition returns a payload that moves session id to the given state. A tool call moves it to computing; for any
// other state, omit the fields that describe a call. The region computes the path from the session's current state.
func (a Action) Transition(id string, to session.State) (*Payload, error) {
	data := a.callFields()
	if a.Previous != session.NotReported {
		data["previous"] = a.Previous
	}
	if a.Tier != "" {
		data["tier"] = a.Tier
	}

	// An approved call references its approval instead of requesting one.
	if a.Approval != "" {
		a.request = nil
	}
	if a.request != nil {
		digest, err := a.request.Digest()
		if err != nil {
			return nil, fmt.Errorf("encode call for approvers: %w", err)
		}
		data["request"] = digest.Fields()
	}

	payload, err := newTransition(id, to, data)
	if err == nil {
		payload.request = a.request
		payload.seed = a.Seed
	}
	return payload, err
}

// callFields returns the fields of payload.data that describe the call itself, and do not depend on its position in a
// session. It omits unset fields.
func (a Action) callFields() map[string]any {
	data := map[string]any{}
	if a.Input != nil {
		data["input"] = a.Input
	}
	if meta := a.metaFields(); len(meta) > 0 {
		data["meta"] = meta
	}
	if a.Effects != nil {
		data["effects"] = effectFields(effect.Normalize(a.Effects))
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

// metaFields returns data.meta: the description and, if the call has already run, its result and duration.
func (a Action) metaFields() map[string]any {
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

// OpenPayload returns a payload that opens a session without a tool call. A session's first call also opens it.
func OpenPayload(id string) (*Payload, error) {
	return newPayload(action.SessionOpen, map[string]any{"session": id})
}

// newTransition adds the session and the target state to data, and returns it as a session.transition payload.
func newTransition(id string, to session.State, data map[string]any) (*Payload, error) {
	data["session"] = id

	// Computing is the default target.
	if to != session.Computing {
		data["to"] = to.String()
	}
	return newPayload(action.SessionTransition, data)
}

// newPayload returns a payload for an action. It converts data with encoding/json.
func newPayload(action string, data map[string]any) (*Payload, error) {
	text, err := json.Marshal(data) // Input may have any type
	p := &Payload{Action: action}
	if err == nil {
		p.Data, err = pci.Parse(text, pci.Limits{BytesMax: pci.UnsignedBytesMax})
	}
	if err != nil {
		return nil, fmt.Errorf("encode proof data: %w", err)
	}
	return p, nil
}
