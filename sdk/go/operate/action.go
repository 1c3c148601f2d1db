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

// ErrDenied is wrapped by the error for an action that the region has refused. That error also wraps a [pci.Reject].
var ErrDenied = errors.New("denied")

// Action is an action with its data.
type Action struct {
	Name string
	Data map[string]any

	document []byte // the federation document that the action adopts or approves
	cosigned bool   // it needs operators_needed, although it does not change the region
}

// Submit signs an action, submits it and returns its receipt, also with an error that wraps [ErrDenied].
func (a Action) Submit(ctx context.Context, c *client.Client, by client.Sender) (*outcome.Receipt, error) {
	value, err := pci.FromGo(a.Data)
	if err != nil {
		return nil, usage.Mark(err)
	}

	proof, err := c.Complete(ctx, &client.Payload{Action: a.Name, Data: value, StateHash: new("")}, by)
	if err != nil {
		return nil, err
	}

	var r *outcome.Receipt
	if a.document == nil {
		r, err = c.Submit(ctx, proof.Submission())
	} else {
		r, err = c.Adopt(ctx, a.document, proof.Canonical())
	}

	if err == nil {
		err = r.Err()
	}
	if _, refused := errors.AsType[*pci.Reject](err); refused {
		err = fmt.Errorf("%s was %w: %w", a.Name, ErrDenied, err)
	}
	return r, err
}

// Revokes reports whether an action can take a right or a text away. A restore from an earlier backup would undo
// that.
func (a Action) Revokes() bool {
	return action.Of(a.Name).Revokes || a.leaves() != ""
}

// leaves returns the key of the voter that an action removes or replaces, or "".
func (a Action) leaves() (key string) {
	switch a.Data["op"] {
	case action.VoterRemove:
		key, _ = a.Data["node"].(string)
	case action.VoterReplace:
		key, _ = a.Data["replaces"].(string)
	}
	return key
}

// with adds a field to the data, unless it is empty.
func (a Action) with(member, text string) Action {
	if text != "" {
		a.Data[member] = text
	}
	return a
}

// Agent is an agent to register.
type Agent struct {
	ID, Type, Owner string
	Key             federation.Key
	Approver        bool // its key signs only decisions, such as approvals of calls of the owner's agents
	Attended        bool // it runs on a person's machine, so a click there counts as an approval
	Teams           []string
}

// RegisterAgent makes the region accept an agent's proofs.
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

// RevokeAgent makes the region refuse an agent's proofs, and revokes its grant if it has one. reason may be "".
func RevokeAgent(id, reason string) Action {
	return Action{Name: action.AgentRevoke, Data: map[string]any{"agent_id": id}}.with("reason", reason)
}

// ResetAgent closes an agent's circuit breaker, and restores its reputation. reason may be "".
func ResetAgent(id, reason string) Action {
	return Action{Name: action.AgentReset, Data: map[string]any{"agent_id": id}}.with("reason", reason)
}

// Erasure names texts in one of three ways.
type Erasure struct {
	Attachments []string // by their SHA-256
	Session     string
	AgentID     string
	Reason      string // may be ""
}

// Erase makes every voter erase texts.
func Erase(e Erasure) Action {
	a := Action{Name: action.AttachmentErase, Data: map[string]any{}}
	a = a.with("session", e.Session).with("agent_id", e.AgentID).with("reason", e.Reason)
	if len(e.Attachments) > 0 {
		a.Data["texts"] = e.Attachments
	}
	return a
}

// Pay pays millionths of a credit to an owner. An operator pays from the treasury, and an agent from the credits of its
// owner.
func Pay(owner string, micro int64) Action {
	return Action{Name: action.MarketPay, Data: map[string]any{"to": owner, "amount_micro": micro}}
}

// Issue gets a license for free units of a resource, and declares the price at which anybody may buy it.
func Issue(resource string, units, priceMicro int64) Action {
	return Action{
		Name: action.MarketIssue,
		Data: map[string]any{"resource": resource, "quantity": units, "price_micro": priceMicro},
	}
}

// Reassess declares the price of a license again.
func Reassess(license, priceMicro int64) Action {
	return Action{Name: action.MarketReassess, Data: map[string]any{"license": license, "price_micro": priceMicro}}
}

// Buy buys units of a license from its holder, if they cost at most limitMicro, and declares a price for them.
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

// Release gives a license back, without payment.
func Release(license int64) Action {
	return Action{Name: action.MarketRelease, Data: map[string]any{"license": license}}
}
