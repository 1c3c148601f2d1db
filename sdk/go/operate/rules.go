package operate

import (
	"context"
	"errors"
	"fmt"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// SetTeams returns an action that replaces an agent's teams. Given the name of an invitation or workstation, it applies
// to all of its current and future agents, but not to its approver.
func SetTeams(name string, teams []string) Action {
	data := map[string]any{"agent_id": name, "teams": append([]string{}, teams...)}
	return Action{Name: action.AgentTeams, Data: data}
}

// SetTeams submits a [SetTeams] action. If the region requires multiple operators, their signatures also cover the key
// currently registered under the name, because a single operator could reassign the name to another key.
func (o *Operator) SetTeams(ctx context.Context, name string, teams []string) (*outcome.Receipt, error) {
	doc, region, err := ActiveDocument(ctx, o.Client)
	if err != nil {
		return nil, err
	}

	change := SetTeams(name, teams)
	if own, ok := doc.Region(region); ok && own.OperatorsNeeded > 1 {
		if change.Data["key"], err = findTeamMemberKey(ctx, o.Client, name); err != nil {
			return nil, err
		}
	}
	return o.Do(ctx, change)
}

// findTeamMemberKey returns the key to which a [SetTeams] action for name applies: that of the grant with this name if
// it can have teams, or else that of the agent with this ID.
func findTeamMemberKey(ctx context.Context, c *client.Client, name string) (string, error) {
	named, err := c.Grant(ctx, name)
	if err != nil && !errors.Is(err, wire.ErrNotFound) {
		return "", err
	}
	if err == nil && named.Kind != string(grant.KindToken) && named.State != string(grant.Revoked) {
		if role := grant.Role(named.Role); role.HasAgents() || role == grant.Approver {
			return named.Key, nil
		}
	}

	agent, err := c.Agent(ctx, name)
	if err != nil {
		return "", err
	}
	return agent.PublicKey, nil
}

// ParseLayers returns the federation's constitution in a policy, and the region's own layer, which may be empty.
func ParseLayers(policy *client.Policy) (*constitution.Constitution, *constitution.Layer, error) {
	if len(policy.Constitution) == 0 {
		return nil, nil, client.ErrNoConstitution
	}

	shared, err := constitution.ParseCanonical(policy.Constitution)
	if err != nil || len(policy.RegionRules) == 0 {
		return shared, &constitution.Layer{}, err
	}

	own, err := entry.ParseRegionRules(policy.RegionRules, policy.Region)
	if err != nil {
		return nil, nil, fmt.Errorf("read region rules: %w", err)
	}
	return shared, own.Layer, nil
}

// regionLayerBytesMax leaves room in an envelope for the signatures of all operators.
const regionLayerBytesMax = pci.EnvelopeBytesMax - 8<<10

// ReplaceRegionRules replaces the region's own layer of rules. The region denies the action if its active policy no
// longer matches the given one.
func ReplaceRegionRules(active *client.Policy, layer *constitution.Layer) (Action, error) {
	canonical := layer.Canonical()
	value, err := pci.Parse(canonical, pci.Limits{BytesMax: regionLayerBytesMax})
	if err != nil {
		return Action{}, fmt.Errorf("the region's rules are %d bytes, exceeding the entry limit of %d: "+
			"shorten the messages, or use teams and * wildcards", len(canonical), regionLayerBytesMax)
	}

	var previous *entry.RegionRules
	if len(active.RegionRules) > 0 {
		if previous, err = entry.ParseRegionRules(active.RegionRules, active.Region); err != nil {
			return Action{}, fmt.Errorf("read region rules: %w", err)
		}
	}

	data := map[string]any{"document": active.DocumentDigest, "previous": previous.ID(), "layer": value}
	return Action{Name: action.RegionRules, Data: data}, nil
}
