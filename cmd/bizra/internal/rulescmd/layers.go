package rulescmd

import (
	"cmp"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/rulefile"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// layerOptions say which layer of rules a command is about, and where the other layers come from.
type layerOptions struct {
	target.Options

	layerName string
}

// addLayerFlags adds --layer and --node. purpose continues the help after "layer".
func (opts *layerOptions) addLayerFlags(cmd *cobra.Command, purpose string) {
	opts.AddNodeFlag(cmd)

	const choices = "federation, region, person or project"
	layers := []effect.Layer{effect.FederationLayer, effect.RegionLayer, effect.PersonLayer, effect.ProjectLayer}
	cmd.Flags().StringVar(&opts.layerName, "layer", string(effect.FederationLayer), "`layer` "+purpose+": "+choices)
	option.Restrict(cmd, "layer", &opts.layerName, "must be "+choices, option.OneOf(effect.Strings(layers)...))
}

func (opts *layerOptions) layer() effect.Layer { return effect.Layer(opts.layerName) }

// isLocal reports whether the layer is one that no region knows.
func (opts *layerOptions) isLocal() bool {
	return opts.layer() == effect.PersonLayer || opts.layer() == effect.ProjectLayer
}

// hasRegion reports whether the user has named a node, has a login, or has run `bizra up`.
func (opts *layerOptions) hasRegion() bool {
	home, _ := target.HomeIfSetUp() // a broken home names no region
	return home != nil || opts.WantsRegion()
}

// dialRegion connects to the region that the user named, or else to that of this machine's agents.
func (opts *layerOptions) dialRegion(cmd *cobra.Command) (*client.Client, error) {
	if home, _ := target.HomeIfSetUp(); home != nil && !opts.WantsRegion() {
		return home.Connect(client.Config{
			RetriesMax: target.ReadRetriesMax,
			UserAgent:  cli.UserAgent(cmd),
			Token:      cmp.Or(opts.Token, os.Getenv(target.TokenEnv)),
		}), nil
	}
	return opts.Dial(cmd, target.ReadRetriesMax)
}

// recordedCalls returns the calls of a region. A workstation's index hides an entry until it has read the call's line
// in the machine's log, which it does only when that log is listed.
func (opts *layerOptions) recordedCalls(cmd *cobra.Command, region *client.Client) lint.Calls {
	if home, _ := target.HomeIfSetUp(); home != nil && !opts.WantsRegion() {
		// Listing the region's calls reports any fault.
		_, _ = callview.LocalLog(cmd, home).List(cmd.Context(), wire.CallQuery{Limit: 1})
	}
	return region.Calls(opts.Token)
}

func (opts *layerOptions) fetchRules(cmd *cobra.Command) (*lint.Active, error) {
	region, err := opts.dialRegion(cmd)
	if err != nil {
		return nil, err
	}
	return lint.Fetch(cmd.Context(), region)
}

// localPolicy returns the policy for this user's agents. If bizra is not set up, it is the built-in one.
func localPolicy() (*settings.Policy, error) {
	home, err := target.HomeIfSetUp()
	if home == nil {
		return settings.DefaultPolicy(), err
	}
	return home.Policy()
}

// layersBelow returns the rules to which a file of the chosen layer adds.
func (opts *layerOptions) layersBelow(cmd *cobra.Command) (*settings.Policy, error) {
	switch {
	case opts.isLocal():
		return localPolicy()
	case opts.layer() != effect.RegionLayer:
		return &settings.Policy{}, nil
	case !opts.hasRegion():
		cli.Note(cmd, "Without a login or --node, the file is added to the built-in constitution.")
		return settings.DefaultPolicy(), nil
	}

	rules, err := opts.fetchRules(cmd)
	if err != nil {
		return nil, fmt.Errorf("read the region's base constitution: %w", err)
	}
	return settings.PolicyOf(rules.Constitution), nil
}

// readLayer reads a file of the chosen layer.
func (opts *layerOptions) readLayer(cmd *cobra.Command, path string) (*lint.File, error) {
	below, err := opts.layersBelow(cmd)
	if err != nil {
		return nil, err
	}
	return rulefile.Read(cmd, path, opts.layer(), below)
}

// evaluationOptions say by which rules, and as which agent, a command evaluates calls that do not run.
type evaluationOptions struct {
	layerOptions

	constitution string
	who          effect.Who
}

func (opts *evaluationOptions) addEvaluationFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&opts.constitution, "constitution", "", "`file` containing the rules to test (default: "+
		"the active rules)")
	flags.StringVar(&opts.who.Agent, "agent", "", "evaluate as the agent with this `name`, "+
		"including its owner and teams")
	flags.StringVar(&opts.who.Owner, "owner", "", "evaluate as an agent whose owner has this `name`")
	flags.StringSliceVar(&opts.who.Teams, "teams", nil, "evaluate as a member of the teams with these `names`")
	opts.addLayerFlags(cmd, "of the file in --constitution")

	option.AddCheck(cmd, func() error {
		if layer := opts.layer(); layer != effect.FederationLayer && opts.constitution == "" {
			return usage.Errorf("--layer %s requires --constitution; without a file, all layers apply",
				layer)
		}
		for _, team := range opts.who.Teams {
			if err := effect.CheckTeam(team); err != nil {
				return usage.Errorf("--teams: %w", err)
			}
		}
		return nil
	})
}

// loadPolicy returns the rules in --constitution, or else the active ones. This machine's agents are evaluated by its
// own copy, which needs no network.
func (opts *evaluationOptions) loadPolicy(cmd *cobra.Command) (*settings.Policy, error) {
	if opts.constitution != "" {
		file, err := opts.readLayer(cmd, opts.constitution)
		if err != nil {
			return nil, err
		}
		return file.Policy, nil
	}

	home, homeErr := target.HomeIfSetUp()
	if !opts.WantsRegion() {
		if home == nil && homeErr == nil {
			cli.Remark(cmd, "Using the built-in rules. For a region's rules, start `bizra dev`, log in or add --node.")
		}
		return localPolicy()
	}

	asksAboutOthers := opts.describesAgent() || len(opts.NamedNodes()) > 0
	if home != nil && !asksAboutOthers {
		cli.Note(cmd, "Using this machine's rules. To evaluate as an agent in your region, add --agent NAME.")
		return home.Policy()
	}

	rules, err := opts.fetchRules(cmd)
	if err != nil {
		return nil, fmt.Errorf("read the active rules (use --constitution FILE to work without a node): %w", err)
	}
	return rules.Policy(), nil
}

func (opts *evaluationOptions) describesAgent() bool {
	return opts.who.Agent != "" || opts.who.Owner != "" || len(opts.who.Teams) > 0
}

// resolveAgent returns the agent that the flags describe, or else one of this machine. It asks the region only for a
// name without an owner and teams, and only if a rule depends on them.
func (opts *evaluationOptions) resolveAgent(cmd *cobra.Command, policy *settings.Policy) (*effect.Who, error) {
	if home, _ := target.HomeIfSetUp(); home != nil && !opts.describesAgent() {
		return lint.LocalAgent(home), nil
	}

	onlyName := opts.who.Agent != "" && opts.who.Owner == "" && len(opts.who.Teams) == 0
	if !onlyName || !policy.SelectsAgents() || !opts.hasRegion() {
		return &opts.who, nil
	}

	region, err := opts.dialRegion(cmd)
	if err != nil {
		return nil, err
	}
	agents, err := lint.Agents(cmd.Context(), region)
	if err != nil {
		return nil, fmt.Errorf("look up --agent (use --teams or --owner to skip the lookup): %w", err)
	}

	registered := lint.FindAgent(agents, opts.who.Agent)
	if registered == nil {
		cli.Note(cmd, "Agent %q is not registered in the region, so it is evaluated with no owner or teams. "+
			"Set them with --owner and --teams.", opts.who.Agent)
	}
	return cmp.Or(registered, &opts.who), nil
}
