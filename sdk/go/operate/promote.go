package operate

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/sdk/wire"
)

// Promotion is the result of [Operator.Promote] for one invitee.
type Promotion struct {
	Name       string                  // grant name, also used as the voter name
	Unfinished *MissingSignaturesError // set if more operators must sign
}

// Promote promotes invitees to voters and waits until they are voting. If not empty, replaces specifies a voter to be
// replaced by a single invitee. Promote is safe to retry after an interruption.
func (o *Operator) Promote(ctx context.Context, invitees []wire.Grant, replaces string) ([]Promotion, error) {
	status, err := o.Client.Status(ctx)
	if err != nil {
		return nil, err
	}

	changes, err := o.planPromotions(status, invitees, replaces)
	if err != nil {
		return nil, err
	}

	// With two voters, the loss of either stops the region. So the third must be ready before the second votes. And a
	// node that replaces the only voter must follow it first, because it would not trust a voter that was removed.
	replacesOnlyVoter := len(changes) == 1 && changes[0].Leaves != ""
	if len(status.Voters) == 1 && (len(invitees) > 1 || replacesOnlyVoter) {
		if err := o.awaitCatchUp(ctx, invitees, status.Ledger.Size); err != nil {
			return nil, err
		}
	}

	// All changes are recorded before any is awaited, so the region completes them even if the operator leaves.
	promotions := make([]Promotion, len(changes))
	for i, change := range changes {
		promotions[i] = Promotion{Name: change.Joins.Name}
		if hasVoter(status, change.Joins.Key.String()) {
			continue
		}
		if _, err := o.Do(ctx, change.Action()); err != nil && !errors.As(err, &promotions[i].Unfinished) {
			return nil, err
		}
	}

	for i, change := range changes {
		if promotions[i].Unfinished != nil {
			continue
		}
		if err := o.AwaitVoterChange(ctx, change); err != nil {
			return nil, fmt.Errorf("%s was accepted but is not voting yet: %w. "+
				"The region will finish the promotion later; check `bizra status`", change.Joins.Name, err)
		}
	}
	return promotions, nil
}

// planPromotions returns the resolved voter change for each invitee. replaces is as in [Operator.Promote].
func (o *Operator) planPromotions(s *wire.Status, invitees []wire.Grant, replaces string) ([]VoterChange, error) {
	if replaces != "" && len(invitees) != 1 {
		return nil, usage.Errorf("%s must be replaced by exactly one node, got %d", replaces, len(invitees))
	}

	refs, err := grantRefs(invitees)
	if err != nil {
		return nil, err
	}

	changes := make([]VoterChange, len(invitees))
	for i := range invitees {
		g := &invitees[i]

		// In a retry, the invitee may be a voter already, and then replaces nobody.
		if !hasVoter(s, g.Key) {
			changes[i].Leaves = replaces
		}

		changes[i].Joins = &NewVoter{Name: g.Name, Key: refs[i].Key, Addresses: bestAddresses(g.Addresses)}
		if changes[i], err = o.ResolveVoterChange(changes[i], s); err != nil {
			return nil, err
		}
	}
	return changes, nil
}

// awaitCatchUp accepts invitees as read replicas, and waits until each reports at least size entries.
func (o *Operator) awaitCatchUp(ctx context.Context, invitees []wire.Grant, size int64) error {
	unaccepted := slices.DeleteFunc(slices.Clone(invitees), func(g wire.Grant) bool { return g.Accepted })
	if len(unaccepted) > 0 {
		if _, err := o.Accept(ctx, unaccepted...); err != nil {
			return err
		}
	}

	o.logf("Waiting for each new node to copy the ledger.")
	behind := invitees
	for {
		// After an error the next poll asks again, and the deadline ends the wait.
		if known, err := o.Client.Peers(ctx); err == nil {
			behind = slices.DeleteFunc(slices.Clone(invitees), func(g wire.Grant) bool {
				return slices.ContainsFunc(known.Peers, func(p wire.Peer) bool {
					return p.NodeKey == g.Key && p.Connected && p.Entries >= uint64(max(size, 0))
				})
			})
		}
		if len(behind) == 0 {
			return nil
		}

		if err := periodic.Sleep(ctx, voterPollInterval); err != nil {
			return fmt.Errorf("%s has not copied the ledger, so no voter was added; check that it is running: %w",
				behind[0].Name, err)
		}
	}
}
