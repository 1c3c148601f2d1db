package outbox

import (
	"context"
	"errors"
	"fmt"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// A workstation that has joined with an invitation registers its agents itself, each before its first record.

var errNotRegistered = errors.New("the region did not register")

// registerAgents registers the queues' agents that the region does not know, and denies those that it refuses.
// Otherwise, a region with open registration would treat an agent as its own owner.
func (sub *submitter) registerAgents(ctx context.Context, queues []*sessionQueue) error {
	for _, queue := range queues {
		if sub.registered[queue.agent] {
			continue
		}

		switch err := sub.registerAgent(ctx, sub.region, queue.agent); {
		case errors.Is(err, errNotRegistered):
			sub.denyAgent(queue.agent, err, false)
		case err != nil:
			return err
		default:
			sub.registered[queue.agent] = true
		}
	}
	return nil
}

// registerAgent registers an agent, if this workstation joined with an invitation and the region does not know the
// agent, or only with another key that is inactive.
func (o *Outbox) registerAgent(ctx context.Context, region *client.Client, agentID string) error {
	if o.settings.TeamInvitation() == "" {
		return nil
	}
	known, err := region.Agent(ctx, agentID)
	if err != nil && !errors.Is(err, wire.ErrNotFound) {
		return err
	}
	found := err == nil

	key, err := o.settings.Key(agentID)
	if err != nil {
		return fmt.Errorf("%w %s: %w", errNotRegistered, agentID, explainKeyError(err))
	}

	// A workstation that rejoins under its old name finds its agent IDs registered with their old, inactive keys. The
	// region decides whether the new keys may take them over.
	hasInactiveKey := found && known.Inactive && known.PublicKey != federation.Key(key.Public()).String()
	if found && !hasInactiveKey {
		return nil
	}

	draft := func(document *federation.Document, name string, workstation federation.Key) (pci.Draft, error) {
		return grant.RegisterDraft(document, name, workstation, agentID, key)
	}
	return o.registerAsWorkstation(ctx, region, agentID, draft)
}

// OfferApprover submits the user's approver key to the team's region, where an operator must accept it. The workstation
// must have joined with an invitation. Repeating an offer changes nothing.
func (o *Outbox) OfferApprover(ctx context.Context, approver pci.Signer) error {
	region := o.Connect()
	defer region.Close()

	draft := func(document *federation.Document, name string, workstation federation.Key) (pci.Draft, error) {
		return grant.ApproverDraft(document, name, workstation, approver)
	}
	return o.registerAsWorkstation(ctx, region, "your approver key", draft)
}

// workstationDraft returns a proof for a workstation's key to sign.
type workstationDraft func(active *federation.Document, region string, workstation federation.Key) (pci.Draft, error)

// registerAsWorkstation signs and submits a proof of access.register. If the region refuses it, the error matches
// errNotRegistered.
func (o *Outbox) registerAsWorkstation(
	ctx context.Context, region *client.Client, what string, draft workstationDraft,
) error {
	workstation, err := pci.LoadKey(o.settings.Path(settings.TeamKeyFile(o.settings.TeamInvitation())))
	if err != nil {
		return fmt.Errorf("%w %s because this machine's key is unavailable: %w", errNotRegistered, what, err)
	}

	policy, err := region.Policy(ctx)
	if err != nil {
		return err
	}
	text, err := region.DocumentText(ctx, policy.DocumentDigest)
	if err != nil {
		return err
	}
	document, err := federation.Parse(text)
	if err != nil {
		return err
	}

	unsigned, err := draft(document, policy.Region, workstation.Public())
	if err != nil {
		return err
	}
	proof, err := pci.Sign(unsigned, workstation)
	if err != nil {
		return err
	}

	receipt, err := region.Submit(ctx, proof.Canonical())
	if err != nil || receipt.Accepted() || receipt.Reason == grant.ReasonUnchanged {
		return err
	}
	return fmt.Errorf("%w %s: %s", errNotRegistered, what, receipt.Message)
}
