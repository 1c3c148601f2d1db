package operate

import (
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// ConfirmCheckpoint replaces the region's lock on another region by a checkpoint, without a consistency proof. The
// operators vouch that the checkpoint extends every certificate of that region. origin is a voter's status of it.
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

// ConfirmState makes the region vouch for a state of another region, which the operators have verified themselves. It
// replaces their last such confirmation, and does not move the lock.
//
// The region denies the action if the federation document has changed since policy was read.
func ConfirmState(policy *client.Policy, origin string, state checkpoint.StateID) Action {
	return Action{Name: action.RegionConfirm, Data: map[string]any{
		"document": policy.DocumentDigest,
		"origin":   origin,
		"state":    state.String(),
	}}
}

// Reopen makes a recovered region serve everybody again. The operator confirms that the revocations and erasures which
// the recovery has lost were repeated. recovery is from a node's status.
func Reopen(recovery *wire.RecoveryStatus) Action {
	return Action{Name: action.RegionReopen, Data: map[string]any{"generation": recovery.Generation}}
}
