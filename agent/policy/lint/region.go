package lint

import (
	"context"
	"os"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// Active has the two layers that a region applies.
type Active struct {
	Response     *client.Policy // as the node gave it
	Constitution *constitution.Constitution
	Region       *constitution.Layer // empty if the region has no rules of its own
}

// Fetch reads the rules of a region.
func Fetch(ctx context.Context, region *client.Client) (*Active, error) {
	response, err := region.Policy(ctx)
	if err != nil {
		return nil, err
	}

	rules := &Active{Response: response}
	rules.Constitution, rules.Region, err = operate.ParseLayers(response)
	return rules, err
}

// Policy returns both layers together.
func (r *Active) Policy() *settings.Policy { return settings.PolicyOf(r.Constitution, r.Region) }

// With returns what the region would apply once a file has replaced one of the two layers.
func (r *Active) With(file *File) *settings.Policy {
	if file.Constitution != nil {
		return settings.PolicyOf(file.Constitution, r.Region)
	}
	return settings.PolicyOf(r.Constitution, file.Layer)
}

// Agents reads all agents of a region.
func Agents(ctx context.Context, region *client.Client) (agents []wire.Agent, err error) {
	for after := ""; ; {
		page, err := region.Agents(ctx, after, wire.PageItemsMax)
		if err != nil {
			return nil, err
		}

		agents = append(agents, page.Agents...)
		if page.Next <= after {
			return agents, nil
		}
		after = page.Next
	}
}

// FindAgent returns the agent with an id, or else a replica with that name, or nil.
func FindAgent(agents []wire.Agent, name string) *effect.Who {
	for _, fits := range []func(wire.Agent) bool{
		func(agent wire.Agent) bool { return agent.AgentID == name },
		func(agent wire.Agent) bool { return agent.Name == name && !agent.Inactive },
		func(agent wire.Agent) bool { return agent.Name == name },
	} {
		if i := slices.IndexFunc(agents, fits); i >= 0 {
			return agents[i].Who()
		}
	}
	return nil
}

// LocalAgent returns the first agent of this machine that the region has told it about, or else one without a name.
// The agents of a workstation have the same owner and teams, unless an operator has changed one of them.
func LocalAgent(home *homedir.Home) *effect.Who {
	keys, _ := os.ReadDir(home.Path(settings.DirKeys)) // without the directory, there is no agent
	for _, key := range keys {
		if who := home.Outbox().Who(strings.TrimSuffix(key.Name(), ".key")); who != nil {
			return who
		}
	}
	return &effect.Who{}
}
