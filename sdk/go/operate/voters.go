package operate

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	voterPollInterval = 500 * time.Millisecond
	pollsAfterRemoval = 6  // longer than an election
	pollsBeforeNotice = 10 // polls before the operator is told the reason
)

// NewVoter is a read replica to be promoted to voter.
type NewVoter struct {
	Name      string
	Key       federation.Key
	Addresses []string // multiaddrs without /p2p
}

// VoterChange describes a change to a region's voters. If both Joins and Leaves are set, one voter replaces the other.
// Leads transfers leadership to a voter and cannot be combined with the other two fields. Voters are identified by
// name, key, or peer ID.
type VoterChange struct {
	Joins         *NewVoter
	Leaves, Leads string
}

// ResolveVoterChange returns the change with voter names replaced by the keys listed in a status.
func (o *Operator) ResolveVoterChange(change VoterChange, s *wire.Status) (_ VoterChange, err error) {
	switch _, parseErr := federation.ParseKey(change.Leaves); {
	case change.Leads != "":
		change.Leads, err = findVoterKey(s, change.Leads)
	case change.Leaves == "" && change.Joins != nil:
		// A voter only joins, and comes with its key.
	case parseErr == nil: // Leaves is a key already
		if !hasVoter(s, change.Leaves) {
			err = fmt.Errorf("region %s has no voter with key %s: see `bizra status`", s.Region, change.Leaves)
		}
	case o.hasEarlierSignatures():
		// The others signed for a key, which must not depend on a name from a node that may lie.
		err = usage.Errorf("%q: with --cosigner, specify the voter by key, as in the other operator's command",
			change.Leaves)
	default:
		change.Leaves, err = findVoterKey(s, change.Leaves)
	}
	return change, err
}

// Action returns the action for a change from [Operator.ResolveVoterChange].
func (v VoterChange) Action() Action {
	var data map[string]any
	switch {
	case v.Leads != "":
		data = map[string]any{"op": action.VoterTransfer, "node": v.Leads}
	case v.Joins == nil:
		data = map[string]any{"op": action.VoterRemove, "node": v.Leaves}
	default:
		data = map[string]any{
			"op":        action.VoterAdd,
			"node":      v.Joins.Key.String(),
			"name":      v.Joins.Name,
			"addresses": append([]string{}, v.Joins.Addresses...),
		}
		if v.Leaves != "" {
			data["op"] = action.VoterReplace
			data["replaces"] = v.Leaves
		}
	}

	return Action{Name: action.RegionVoter, Data: data}
}

// AwaitVoterChange waits until the node's status reflects a change from [Operator.ResolveVoterChange]. It ignores
// errors, because a departing node may be unresponsive for a while. If the wait is long, it logs the reason once.
func (o *Operator) AwaitVoterChange(ctx context.Context, change VoterChange) error {
	confirmations := 0
	for polls := 1; ; polls++ {
		s, err := o.Client.Status(ctx)
		if err == nil && change.isComplete(s) {
			confirmations++

			// A leaving voter reports itself as removed whenever it has no leader. That is also so while it hands
			// over its leadership, when Raft still needs its vote. The next leader then makes it take that back.
			if !s.Removed || confirmations == pollsAfterRemoval {
				return nil
			}
		} else if err == nil {
			confirmations = 0
		}
		if err == nil && polls == pollsBeforeNotice {
			o.logf("still waiting: %s", explainPendingChange(s))
		}
		if err := periodic.Sleep(ctx, voterPollInterval); err != nil {
			return err
		}
	}
}

// isComplete reports whether a status shows the change. A new voter that Raft lists as a non-voter is still catching
// up.
func (v VoterChange) isComplete(s *wire.Status) bool {
	isNewVoter := func(voter wire.VoterStatus) bool {
		return voter.NodeKey == v.Joins.Key.String() && voter.Suffrage == wire.RoleVoter
	}
	joined := v.Joins == nil || slices.ContainsFunc(s.Voters, isNewVoter)
	left := v.Leaves == "" || !hasVoter(s, v.Leaves)
	leads := v.Leads == "" || s.Raft.Leader == v.Leads
	return joined && left && leads
}

// FindVoter returns the voter with the given key or peer ID or, failing that, the given name. It returns nil if there
// is no match. It rejects a name shared by two voters: names are chosen when voters are added, so an attacker could
// otherwise redirect a removal to another voter.
func FindVoter(s *wire.Status, text string) (named *wire.VoterStatus, err error) {
	for i := range s.Voters {
		switch v := &s.Voters[i]; {
		case v.NodeKey == text || v.PeerID == text:
			return v, nil
		case v.Name == text && named != nil:
			err = usage.Errorf("%s is ambiguous: specify a voter key, such as %s or %s", text, named.NodeKey, v.NodeKey)
		case v.Name == text:
			named = v
		}
	}

	if err != nil {
		return nil, err
	}
	return named, nil
}

// findVoterKey returns the key of a voter by its name, key or peer ID.
func findVoterKey(s *wire.Status, text string) (string, error) {
	voter, err := FindVoter(s, text)
	if err != nil {
		return "", err
	}
	if voter != nil {
		return voter.NodeKey, nil
	}

	var names []string
	for _, v := range s.Voters {
		names = append(names, v.Name)
	}
	return "", fmt.Errorf("region %s has no voter %q: choose from %s", s.Region, text, format.List(names))
}

// hasVoter reports whether a status lists a voter with the given key, including one that is still catching up.
func hasVoter(s *wire.Status, key string) bool {
	return slices.ContainsFunc(s.Voters, func(v wire.VoterStatus) bool { return v.NodeKey == key })
}

// explainPendingChange explains why a change of the voters is not complete, as far as the node knows.
func explainPendingChange(s *wire.Status) string {
	leader := "the leader"
	for _, v := range s.Voters {
		if v.Suffrage == wire.SuffrageAwaited && v.Detail != "" {
			return fmt.Sprintf("start %s if it is not running (%s)", v.Name, v.Detail)
		}
		if v.Detail != "" {
			return v.Name + ": " + v.Detail
		}
		if v.Leader {
			leader = v.Name
		}
	}

	return "run `bizra status` on " + leader + " for details"
}
