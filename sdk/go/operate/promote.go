package operate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/wire"
)

// Promotion is what [Operator.Promote] did with one invitee.
type Promotion struct {
	Invitee    string                  // name of its grant
	Voter      string                  // its name as a voter
	Unfinished *MissingSignaturesError // set if more operators must sign
}

// Promote makes invitees voters, and waits until they vote. replaces names a voter whose place a single invitee
// takes, or is "". It can be repeated after an interruption. Other operators must finish promotions in the order of
// the result, because the voters' names depend on it.
func (o *Operator) Promote(ctx context.Context, newcomers []wire.Grant, replaces string) ([]Promotion, error) {
	status, err := o.Client.Status(ctx)
	if err != nil {
		return nil, err
	}

	changes, err := o.planPromotions(status, newcomers, replaces)
	if err != nil {
		return nil, err
	}

	// With two voters, the loss of either stops the region. So the third must be ready before the second votes.
	if len(status.Voters) == 1 && len(newcomers) > 1 {
		if err := o.catchUp(ctx, newcomers, status.Ledger.Size); err != nil {
			return nil, err
		}
	}

	// All changes are recorded before any is awaited, so the region completes them even if the operator leaves.
	promotions := make([]Promotion, len(changes))
	for i, change := range changes {
		promotions[i] = Promotion{Invitee: newcomers[i].Name, Voter: change.Joins.Name}
		if listed(status, newcomers[i].Key) {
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
		if err := o.Await(ctx, change); err != nil {
			return nil, fmt.Errorf("%s is accepted, but does not vote yet: %w. "+
				"The region completes that later; `bizra status` shows when", change.Joins.Name, err)
		}
	}
	return promotions, nil
}

// planPromotions returns a change for each invitee. One that is a voter already keeps its name.
func (o *Operator) planPromotions(s *wire.Status, newcomers []wire.Grant, replaces string) ([]VoterChange, error) {
	if replaces != "" && len(newcomers) != 1 {
		return nil, usage.Errorf("one node replaces %s, not %d", replaces, len(newcomers))
	}

	refs, err := refsOf(newcomers)
	if err != nil {
		return nil, err
	}

	names := map[string]string{} // by key
	for _, v := range s.Voters {
		names[v.NodeKey] = v.Name
	}

	changes := make([]VoterChange, len(newcomers))
	for i := range newcomers {
		g := &newcomers[i]
		if !listed(s, g.Key) {
			names[g.Key] = voterName(s.Region, g, names)
			changes[i].Leaves = replaces
		}

		changes[i].Joins = &NewVoter{Name: names[g.Key], Key: refs[i].Key, Addresses: bestAddresses(g.Addresses)}
		if changes[i], err = o.Resolve(changes[i], s); err != nil {
			return nil, err
		}
	}
	return changes, nil
}

// voterName returns the name that an operator gave to the invitee's invitation, or else the next one such as eu-4.
// The invitee has no say, so it cannot pose as another voter.
func voterName(region string, g *wire.Grant, taken map[string]string) string {
	via, _ := federation.ParseKey(g.Via) // without an invitation, the names below differ
	isChosen := g.Name == g.Invitation && g.Name != grant.NameFor(g.Role, via)

	highest := 0
	for _, name := range taken {
		isChosen = isChosen && name != g.Name
		if n, err := strconv.Atoi(strings.TrimPrefix(name, region+"-")); err == nil {
			highest = max(highest, n)
		}
	}

	if isChosen {
		return g.Name
	}
	return fmt.Sprintf("%s-%d", region, highest+1)
}

// catchUp lets invitees follow the ledger as read replicas, and waits until each says that it has size entries.
func (o *Operator) catchUp(ctx context.Context, newcomers []wire.Grant, size int64) error {
	strangers := slices.DeleteFunc(slices.Clone(newcomers), func(g wire.Grant) bool { return g.Accepted })
	if len(strangers) > 0 {
		if _, err := o.Accept(ctx, strangers...); err != nil {
			return err
		}
	}

	o.note("Waiting until the %d nodes have copied the ledger.", len(newcomers))
	behind := newcomers
	for {
		// After an error the next poll asks again, and the deadline ends the wait.
		if known, err := o.Client.Peers(ctx); err == nil {
			behind = slices.DeleteFunc(slices.Clone(newcomers), func(g wire.Grant) bool {
				return slices.ContainsFunc(known.Peers, func(p wire.Peer) bool {
					return p.NodeKey == g.Key && p.Connected && p.Entries >= uint64(max(size, 0))
				})
			})
		}
		if len(behind) == 0 {
			return nil
		}

		if err := periodic.Sleep(ctx, voterPollInterval); err != nil {
			return fmt.Errorf("%s has not copied the ledger, so no voter was added; check that it runs: %w",
				behind[0].Name, err)
		}
	}
}
