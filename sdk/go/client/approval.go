package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// Approvals lists the approvals of an agent's calls. The list is empty for an unknown agent.
func (c *Client) Approvals(ctx context.Context, agentID string) (*wire.Approvals, error) {
	path := "/v1/agents/" + escape(agentID) + "/approvals"
	return get[wire.Approvals](ctx, c, "list approvals for agent "+agentID, path, nil)
}

// Grant describes an approval to be granted.
type Grant struct {
	Call    string // call ID, as shown in the hook's denial
	AgentID string // agent that made the call
	Request int64  // entry index of the approval request, required by rules with `by`; see [GrantFor]
	Effects []effect.Effect
	Binding [32]byte  // [Proof.Binding] of the call if its input is sent to the region; otherwise zero
	Until   time.Time // expiration time, at most 30 days from now
	Once    bool      // whether the approval is valid for only one transition
	Reason  string    // optional; an erasable attachment, stored only if it decides a request

	// Rule, if set, creates a standing approval for all calls that require approval under this rule alone. Effects,
	// Until, and Once are then ignored.
	Rule string
}

// Payload returns the payload to sign. Unless a rule specifies the approvers, the signer must be an operator of the
// region or an approver for the agent's owner. If there is no response, it is safe to resubmit the same grant: the
// region deduplicates it by Call and Until and does not renew a used approval.
func (g Grant) Payload() (*Payload, error) {
	fields := map[string]any{"agent_id": g.AgentID, "call": g.Call}
	if g.Reason != "" {
		fields["reason"] = g.Reason
	}

	switch {
	case g.Rule != "":
		fields["rule"] = g.Rule
	case g.Until.IsZero():
		return nil, errors.New("approve call: Until is required")
	default:
		fields["effects"] = effectFields(effect.Normalize(g.Effects))
		fields["until"] = g.Until.UnixMilli()
		fields["once"] = g.Once
		if g.Binding != [32]byte{} {
			fields["binding"] = fmt.Sprintf("%x", g.Binding)
		}
		if g.Request != 0 {
			fields["request"] = g.Request
		}
	}

	data, err := pci.FromGo(fields)
	if err != nil {
		return nil, fmt.Errorf("approve call: %w", err)
	}
	return &Payload{Action: action.ApprovalGrant, Data: data}, nil
}

// effectFields converts effects to the list in data.effects.
func effectFields(effects []effect.Effect) []any {
	list := make([]any, 0, len(effects))
	for _, e := range effects {
		list = append(list, e.Fields())
	}
	return list
}

// Approve signs and submits an approval. If the region rejects it, Approve returns a receipt and a nil error; check the
// Err method of [outcome.Receipt].
func (c *Client) Approve(ctx context.Context, g Grant, s Sender) (*outcome.Receipt, error) {
	p, err := g.Payload()
	if err != nil {
		return nil, err
	}
	return c.signAndSubmit(ctx, p, s)
}

// EndApproval revokes a call's approval. If the sender is the agent itself, it also withdraws the approval request. If
// the sender is one of the agent's approvers, it rejects the request, like [Client.Reject]. It succeeds even if the
// call has no approval, so it is safe to retry. If the region rejects the action, EndApproval returns a receipt and a
// nil error.
func (c *Client) EndApproval(ctx context.Context, agentID, call string, s Sender) (*outcome.Receipt, error) {
	data, err := pci.FromGo(map[string]any{"agent_id": agentID, "call": call})
	if err != nil {
		return nil, fmt.Errorf("revoke approval: %w", err)
	}
	return c.signAndSubmit(ctx, &Payload{Action: action.ApprovalEnd, Data: data}, s)
}

// signAndSubmit signs a payload with [Client.Complete] and submits it. A denial is a receipt, not an error.
func (c *Client) signAndSubmit(ctx context.Context, p *Payload, s Sender) (*outcome.Receipt, error) {
	proof, err := c.Complete(ctx, p, s)
	if err != nil {
		return nil, err
	}
	return c.Submit(ctx, proof.Submission())
}
