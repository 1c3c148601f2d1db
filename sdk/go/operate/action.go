package operate

import (
	"context"
	"errors"
	"fmt"

	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
)

// ErrDenied is wrapped by the error returned when the region denies an action. That error also wraps a [pci.Reject].
var ErrDenied = errors.New("denied")

// Action is an operation to submit, along with its data.
type Action struct {
	Name string
	Data map[string]any

	document       []byte // the federation document that the action adopts or approves
	needsCosigners bool   // it needs operators_needed, although it does not change the region
}

// Submit signs and submits the action and returns its receipt. The receipt is returned even if the error wraps
// [ErrDenied].
func (a Action) Submit(ctx context.Context, c *client.Client, by client.Sender) (*outcome.Receipt, error) {
	value, err := pci.FromGo(a.Data)
	if err != nil {
		return nil, usage.Mark(err)
	}

	proof, err := c.Complete(ctx, &client.Payload{Action: a.Name, Data: value, StateHash: new("")}, by)
	if err != nil {
		return nil, err
	}

	var receipt *outcome.Receipt
	if a.document == nil {
		receipt, err = c.Submit(ctx, proof.Submission())
	} else {
		receipt, err = c.Adopt(ctx, a.document, proof.Canonical())
	}

	if err == nil {
		err = receipt.Err()
	}
	if _, isDenied := errors.AsType[*pci.Reject](err); isDenied {
		err = fmt.Errorf("the request was %w: %w", ErrDenied, err)
	}
	return receipt, err
}

// Revokes reports whether an action can revoke a permission or erase text. Restoring an earlier backup would undo such
// an action.
func (a Action) Revokes() bool {
	return action.Of(a.Name).Revokes || a.leavingVoter() != ""
}

// leavingVoter returns the key of the voter that an action removes or replaces, or "".
func (a Action) leavingVoter() (key string) {
	switch a.Data["op"] {
	case action.VoterRemove:
		key, _ = a.Data["node"].(string)
	case action.VoterReplace:
		key, _ = a.Data["replaces"].(string)
	}
	return key
}

// withOptional sets a field of the action's data unless text is empty, and returns the action.
func (a Action) withOptional(field, text string) Action {
	if text != "" {
		a.Data[field] = text
	}
	return a
}

// Agent is an agent to register.
type Agent struct {
	ID, Type, Owner string
	Key             federation.Key
	Approver        bool // the key signs only decisions, such as approvals for the owner's agents
	Attended        bool // runs on a user's machine, where a prompt can approve a call
	Teams           []string
}

// RegisterAgent returns an action that registers an agent, so that the region accepts its proofs.
func RegisterAgent(a Agent) Action {
	return Action{
		Name: action.AgentRegister,
		Data: map[string]any{
			"agent_id":   a.ID,
			"agent_type": a.Type,
			"owner":      a.Owner,
			"teams":      append([]string{}, a.Teams...),
			"public_key": a.Key.String(),
			"approver":   a.Approver,
			"attended":   a.Attended,
		},
	}
}

// RevokeAgent returns an action that revokes an agent and its grant, if any, so that the region rejects its proofs.
// reason may be empty.
func RevokeAgent(id, reason string) Action {
	return Action{Name: action.AgentRevoke, Data: map[string]any{"agent_id": id}}.withOptional("reason", reason)
}

// ResetAgent returns an action that closes an agent's circuit breaker and restores its reputation. reason may be empty.
func ResetAgent(id, reason string) Action {
	return Action{Name: action.AgentReset, Data: map[string]any{"agent_id": id}}.withOptional("reason", reason)
}

// Erasure selects attachments to erase in one of three ways.
type Erasure struct {
	Attachments []string // SHA-256 digests
	Session     string
	AgentID     string
	Reason      string // may be ""
}

// Erase returns an action that erases the selected attachments on every voter.
func Erase(e Erasure) Action {
	a := Action{Name: action.AttachmentErase, Data: map[string]any{}}
	a = a.withOptional("session", e.Session).withOptional("agent_id", e.AgentID).withOptional("reason", e.Reason)
	if len(e.Attachments) > 0 {
		a.Data["attachments"] = e.Attachments
	}
	return a
}

// Pay returns an action that pays an owner, in millionths of a credit. An operator pays from the treasury; an agent
// pays from its owner's credits.
func Pay(owner string, micro int64) Action {
	return Action{Name: action.MarketPay, Data: map[string]any{"to": owner, "amount_micro": micro}}
}

// Issue returns an action that acquires a license for unallocated units of a resource and declares the price at which
// anyone may buy it.
func Issue(resource string, units, priceMicro int64) Action {
	return Action{
		Name: action.MarketIssue,
		Data: map[string]any{"resource": resource, "quantity": units, "price_micro": priceMicro},
	}
}

// Reassess returns an action that declares a new price for a license.
func Reassess(license, priceMicro int64) Action {
	return Action{Name: action.MarketReassess, Data: map[string]any{"license": license, "price_micro": priceMicro}}
}

// Buy returns an action that buys units of a license from its holder, provided they cost at most limitMicro, and
// declares a new price for them.
func Buy(license, units, limitMicro, priceMicro int64) Action {
	return Action{
		Name: action.MarketBuy,
		Data: map[string]any{
			"license":     license,
			"quantity":    units,
			"limit_micro": limitMicro,
			"price_micro": priceMicro,
		},
	}
}

// Release returns an action that gives up a license without payment.
func Release(license int64) Action {
	return Action{Name: action.MarketRelease, Data: map[string]any{"license": license}}
}
