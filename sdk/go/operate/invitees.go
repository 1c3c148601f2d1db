package operate

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// AwaitInvitees calls onJoin once for each invitee of a non-reusable invitation, including those who have already
// joined. It returns nil when the invitation is used up, or an error if it expires or is revoked first.
func AwaitInvitees(
	ctx context.Context, c *client.Client, invitation *wire.Grant, onJoin func(*wire.Grant) error,
) error {
	seen := map[string]bool{}
	for {
		current, err := c.Grant(ctx, invitation.Name)
		if err != nil {
			return err
		}

		// Once a single-use invitation is redeemed, its name refers to the invitee's grant.
		if current.Via == invitation.Key {
			return onJoin(current)
		}
		if current.Key != invitation.Key {
			return fmt.Errorf("invitation %s is no longer valid, and its name has been reused", invitation.Name)
		}

		// The whole list may be long, so it is read only if somebody new has joined.
		if current.Uses > int64(len(seen)) {
			if err := reportNewInvitees(ctx, c, invitation.Key, seen, onJoin); err != nil {
				return err
			}
		}
		if current.Uses >= current.Max {
			return nil
		}
		if current.State != string(grant.Active) {
			return fmt.Errorf("invitation %s is %s (%d of %d uses)",
				current.Name, current.State, current.Uses, current.Max)
		}

		if err := periodic.Sleep(ctx, voterPollInterval); err != nil {
			return err
		}
	}
}

// reportNewInvitees calls onJoin for each invitee of an invitation whose key is not in seen, and adds that key to seen.
func reportNewInvitees(
	ctx context.Context, c *client.Client, invitationKey string, seen map[string]bool, onJoin func(*wire.Grant) error,
) error {
	all, err := c.Grants(ctx)
	if err != nil {
		return err
	}

	// Whoever came first is accepted first. The times are in UTC, so they sort as strings.
	slices.SortStableFunc(all, func(a, b wire.Grant) int { return strings.Compare(a.Created, b.Created) })
	for i := range all {
		if all[i].Via != invitationKey || seen[all[i].Key] {
			continue
		}

		seen[all[i].Key] = true
		if err := onJoin(&all[i]); err != nil {
			return err
		}
	}
	return nil
}

// KeysOf returns a grant containing only the keys that an invitee submitted.
func KeysOf(g *wire.Grant) (*grant.Grant, error) {
	own, err := federation.ParseKey(g.Key)
	if err != nil {
		return nil, fmt.Errorf("invalid record for %q from the node: %w", g.Name, err)
	}

	keys := map[grant.Purpose]federation.Key{}
	for purpose, text := range g.Keys {
		if keys[grant.Purpose(purpose)], err = federation.ParseKey(text); err != nil {
			return nil, fmt.Errorf("invalid record for %q from the node: %w", g.Name, err)
		}
	}
	return &grant.Grant{Key: own, Keys: keys}, nil
}

// WithOperator returns the next version of a federation document, with an invitee added as an operator of a region. It
// returns nil if the operator key is already listed; in that case, use [Operator.Accept] to admit the additional login.
func WithOperator(current *federation.Document, region string, invitee *wire.Grant) (*federation.Document, error) {
	key, err := federation.ParseKey(invitee.Keys[string(grant.OperatorKey)])
	if err != nil {
		return nil, fmt.Errorf("the operator key of %q: %w", invitee.Name, err)
	}

	next := current.Next()
	own, ok := next.Region(region)
	if !ok {
		return nil, fmt.Errorf("region %s is no longer part of the federation", region)
	}
	if own.IsOperator(key) {
		return nil, nil //nolint:nilnil // nothing changes
	}

	own.Operators = append(own.Operators, key)
	slices.SortFunc(own.Operators, federation.Key.Compare)
	if err := next.Check(); err != nil {
		return nil, err
	}
	return next, nil
}
