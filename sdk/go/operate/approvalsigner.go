package operate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	regionTimeout = 30 * time.Second
	agentsPerPage = 100
)

// ErrNoApproverKey means that an [Approver] has no key and can only list calls.
var ErrNoApproverKey = errors.New(
	"an approver key for this region is required (a login or token is not enough): " +
		"ask an operator for a code from `bizra invite approver --name NAME`, or pass your key with --approver-key")

// ApprovalSigner is an unlocked key and the ID under which it is registered.
type ApprovalSigner struct {
	region *client.Client
	sender client.Sender
}

func withRegionTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, regionTimeout, fmt.Errorf("timed out after %v", regionTimeout))
}

// Unlock unlocks the approver's key or returns [ErrNoApproverKey]. It first checks that the region is responding, to
// avoid prompting for a passphrase unnecessarily.
func (a *Approver) Unlock(ctx context.Context, ask Passphrase) (*ApprovalSigner, error) {
	if a.Open == nil {
		return nil, ErrNoApproverKey
	}

	probeCtx, cancel := withRegionTimeout(ctx)
	defer cancel()
	document, regionName, err := ActiveDocument(probeCtx, a.Region)
	if err != nil {
		return nil, fmt.Errorf("the region is not responding, so the decision cannot be recorded: "+
			"run `bizra status` for details (%w)", err)
	}

	key, err := a.Open(ask)
	if err != nil {
		return nil, err
	}

	// In the region of a single machine, the approver is the operator.
	signer := &ApprovalSigner{region: cmp.Or(a.Sender, a.Region), sender: client.Operator(key)}
	if region, found := document.Region(regionName); found && region.IsOperator(key.Public()) {
		return signer, nil
	}

	signer.sender.AgentID, err = findAgentID(ctx, signer.region, key.Public())
	if errors.Is(err, wire.ErrNotFound) {
		return nil, fmt.Errorf("region %s has not accepted your approver key: "+
			"ask an operator to accept it, or for a code from `bizra invite approver --name NAME`", regionName)
	}
	return signer, err
}

// findAgentID returns the ID under which a key is registered as an agent, or [wire.ErrNotFound].
func findAgentID(ctx context.Context, region *client.Client, key federation.Key) (string, error) {
	ctx, cancel := withRegionTimeout(ctx)
	defer cancel()

	id := grant.ApproverID(key)
	if _, err := region.Agent(ctx, id); !errors.Is(err, wire.ErrNotFound) {
		return id, err
	}

	// An operator who registers a key without an invitation chooses its id.
	for after := ""; ; {
		page, err := region.Agents(ctx, after, agentsPerPage)
		if err != nil {
			return "", err
		}
		for i := range page.Agents {
			if page.Agents[i].PublicKey == key.String() {
				return page.Agents[i].AgentID, nil
			}
		}

		after = page.Next
		if after == "" {
			return "", wire.ErrNotFound
		}
	}
}

// ID returns the signer's agent_id in the ledger.
func (s *ApprovalSigner) ID() string { return s.sender.AgentID }

// Approve submits an approval. If the region rejects it, the error matches [ErrDenied].
func (s *ApprovalSigner) Approve(ctx context.Context, approval client.Grant) error {
	ctx, cancel := withRegionTimeout(ctx)
	defer cancel()

	receipt, err := s.region.Approve(ctx, approval, s.sender)
	return checkReceipt("approval", receipt, err)
}

// Report reports text as a prompt injection; see [client.Client.Report].
func (s *ApprovalSigner) Report(ctx context.Context, conversation, text string) (*outcome.Receipt, error) {
	ctx, cancel := withRegionTimeout(ctx)
	defer cancel()

	receipt, err := s.region.Report(ctx, conversation, text, s.sender)
	return receipt, checkReceipt("report", receipt, err)
}

// reject submits the rejection of a request. If the region denies that proof, the error matches [ErrDenied].
func (s *ApprovalSigner) reject(ctx context.Context, request *wire.Request, reason string) error {
	receipt, err := s.region.Reject(ctx, request, reason, s.sender)
	return checkReceipt("rejection", receipt, err)
}

// checkReceipt turns the result of a submission into an error for the user, or nil if the region accepted the proof.
// what names the proof in that error, such as "approval".
func checkReceipt(what string, receipt *outcome.Receipt, err error) error {
	switch {
	case err != nil:
		return fmt.Errorf("submit the %s: %w", what, err)
	case receipt.Accepted():
		return nil
	case receipt.Reason == "approves-another-owner":
		return fmt.Errorf("the %s was %w because the agent is not registered to your owner: "+
			"its invitation and yours must specify the same --owner", what, ErrDenied)
	default:
		return fmt.Errorf("the %s was %w: %w", what, ErrDenied, receipt.Err())
	}
}
