package accesscmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
)

type accessRegisterOptions struct {
	target.Options
	signing.OperatorOptions

	agentType string
	owner     string
	teams     []string
	attended  bool
	approver  bool
}

func newCmdAccessRegister() *cobra.Command {
	opts := &accessRegisterOptions{}
	cmd := &cobra.Command{
		Use:   "register ID=KEY... --owner OWNER",
		Short: "Register agents that sign with existing keys",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return usage.Errorf("at least one ID=KEY argument is required, such as builder=builder.key")
			}
			return nil
		},
		Long: `Register agents so that the region accepts their proofs. ID is the agent ID, and KEY is a public key
or the path to a key file. Only the public key leaves this machine.

Use this command for programs that sign with a key file you provide, such as "bizra submit" and HTTP
clients. Workstations and containers generate their own keys, so use "bizra invite workstation" or
"bizra invite agent" for them.

Each agent appears as a grant in "bizra access list". If a rule trusts the agent's ID, owner or one of
its teams, registration requires the same number of operators as changing that rule.`,
		Example: `  bizra access register builder=builder.key --owner acme
  bizra access register fay=fay.key --owner acme --approver`,
		RunE: opts.OnNode(opts.run),
	}

	opts.AddNodeFlag(cmd)
	opts.AddChangeFlags(cmd)
	option.AddRequired(cmd, &opts.owner, "owner", "owner responsible for the agents; licenses belong to the owner",
		"specify who is responsible for the agent")
	option.AddTeams(cmd, &opts.teams, "the agents")
	cmd.Flags().BoolVar(&opts.attended, "attended", false,
		"treat confirmations reported by the agents as approvals, because a user is at their machine")
	cmd.Flags().StringVar(&opts.agentType, "agent-type", pci.AgentPAT, "agent type: PAT or SAT")
	option.Restrict(cmd, "agent-type", &opts.agentType, "must be PAT or SAT", option.OneOf(pci.AgentPAT, pci.AgentSAT))
	cmd.Flags().BoolVar(&opts.approver, "approver", false,
		"register approver keys, which can only approve or reject calls from the owner's agents")
	return cmd
}

func (opts *accessRegisterOptions) run(cmd *cobra.Command, region *client.Client, args []string) error {
	var agents []operate.Agent
	for _, arg := range args {
		agent, err := parseAgent(arg)
		if err != nil {
			return err
		}
		agents = append(agents, agent)
	}

	operator, err := opts.Operator(cmd, region)
	if err != nil {
		return err
	}

	for _, a := range agents {
		a.Owner = opts.owner
		a.Teams = opts.teams
		a.Attended = opts.attended
		a.Approver = opts.approver
		a.Type = opts.agentType
		r, err := operator.Do(cmd.Context(), operate.RegisterAgent(a))
		if missing, waits := errors.AsType[*operate.MissingSignaturesError](err); waits {
			return handOverRegistration(cmd, missing, &a)
		}
		if err != nil {
			return err
		}
		if err := signing.ShowReceipt(cmd, r, "agent %s is registered with key %v", a.ID, a.Key); err != nil {
			return err
		}
	}

	return nil
}

// handOverRegistration returns the error from which the next operator's command is built. It replaces a key file in
// the command's argument with the public key, because the next operator does not have the file.
func handOverRegistration(cmd *cobra.Command, missing *operate.MissingSignaturesError, agent *operate.Agent) error {
	args := cmd.Flags().Args()
	if len(args) > 1 {
		return usage.Errorf("registering %s requires %d operators: register it in a separate command",
			agent.ID, missing.Needed)
	}

	args[0] = agent.ID + "=" + agent.Key.String()
	return missing
}

// parseAgent parses ID=KEY, where KEY is a public key or a key file.
func parseAgent(arg string) (operate.Agent, error) {
	id, keyOrFile, _ := strings.Cut(arg, "=")
	keyOrFile, err := userhome.ResolvePath(keyOrFile)
	if err != nil {
		return operate.Agent{}, usage.Mark(err)
	}

	key, err := federation.ParseKey(keyOrFile)
	isKey := err == nil
	if id == "" || (!isKey && !cli.FileExists(keyOrFile)) {
		return operate.Agent{}, usage.Errorf("invalid agent %q: must be ID=KEY, "+
			"where KEY is a key file or a public key of 64 lowercase hexadecimal digits", arg)
	}
	if isKey {
		return operate.Agent{ID: id, Key: key}, nil
	}

	signer, err := cli.OpenKeyFile(keyOrFile)
	if err != nil {
		return operate.Agent{}, fmt.Errorf("agent %s: %w", id, err)
	}
	return operate.Agent{ID: id, Key: signer.Public()}, nil
}
