package operate

import (
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// ConfirmCheckpoint replaces the region's lock on another region with a checkpoint, without a consistency proof. The
// operators vouch that the checkpoint extends all of that region's certificates. origin is that region's status as
// reported by a voter.
//
// The region denies the action if its lock or the federation document has changed since origin and policy were read.
func ConfirmCheckpoint(policy *client.Policy, origin *wire.RegionStatus, checkpoint checkpoint.TreeHead) Action {
	return Action{Name: action.RegionConfirm, Data: map[string]any{
		"document":   policy.DocumentDigest,
		"origin":     origin.Region,
		"replaces":   origin.Lock,
		"checkpoint": checkpoint.String(),
	}}
}

// ConfirmState makes the region vouch for another region's state, which the operators have verified independently. It
// replaces their previous confirmation and does not move the lock.
//
// The region denies the action if the federation document has changed since policy was read.
func ConfirmState(policy *client.Policy, origin string, state checkpoint.StateID) Action {
	return Action{Name: action.RegionConfirm, Data: map[string]any{
		"document": policy.DocumentDigest,
		"origin":   origin,
		"state":    state.String(),
	}}
}
