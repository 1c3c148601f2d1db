package operate

import (
	"context"
	"fmt"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

const reasonRecovered = "The region was recovered after this call was approved, so the call may already have run."

// Reopen returns a recovered region to full service. The operator confirms that revocations and erasures lost in the
// recovery have been reapplied. recovery comes from a node's status.
//
// It first rejects the calls with an unused single-use approval, because the recovery may have lost their use.
func (o *Operator) Reopen(ctx context.Context, recovery *wire.RecoveryStatus) (*outcome.Receipt, error) {
	if err := o.rejectApprovedCalls(ctx); err != nil {
		return nil, err
	}
	return o.Do(ctx, Action{Name: action.RegionReopen, Data: map[string]any{"generation": recovery.Generation}})
}

// rejectApprovedCalls rejects each call with an unused single-use approval. It does nothing if the region has already
// been reopened, because any approval was then given after the recovery.
func (o *Operator) rejectApprovedCalls(ctx context.Context) error {
	approved, err := o.Client.Inbox(ctx, client.InboxQuery{State: outcome.RequestApproved})
	if err != nil {
		return err
	}
	status, err := o.Client.Status(ctx)
	if err != nil || status.Recovery == nil || !status.Recovery.OperatorsOnly {
		return err
	}

	for _, request := range approved {
		if !request.Once && request.Memory == nil {
			continue
		}

		receipt, err := o.Client.Reject(ctx, &request, reasonRecovered, client.Operator(o.Key))
		if err == nil {
			err = receipt.Err()
		}
		if err != nil {
			return fmt.Errorf("reopen the region again, because call %.12s was not rejected: %w", request.Call, err)
		}
		o.logf("rejected call %.12s to %q by %q, which was approved and may already have run",
			request.Call, request.Tool, request.Name)
	}
	return nil
}
