// Package agentcmd implements `bizra agent`, which manages the agent registry of a region.
package agentcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// NewCmdAgent returns `bizra agent`.
func NewCmdAgent() *cobra.Command {
	return cli.Group("agent", "Manage agents",
		`List and manage a region's agents. Use "bizra access list" to see which operator admitted an
agent, and "bizra access revoke" to revoke its access.`,
		`  bizra agent list
  bizra agent show builder`,
		newCmdTeams(), newCmdReset(), newCmdList(), newCmdShow())
}

type agentTeamsOptions struct {
	target.Options
	signing.OperatorOptions

	none bool
	yes  bool
}

func newCmdTeams() *cobra.Command {
	opts := &agentTeamsOptions{}
	cmd := &cobra.Command{
		Use:   "teams NAME [TEAM...]",
		Short: "Set the teams of an agent, workstation or approver",
		Args:  cobra.ArbitraryArgs,
		Long: `Replace the team memberships of NAME. Teams determine which rules apply, who can access team
memories, and who can approve a call. A team is created when its first member is added.

To find NAME, run "bizra agent list" or "bizra access list". If NAME is an invitation or a workstation,
the change applies to all of its current and future agents. It does not apply to the workstation's
approver, which is listed under its own name.

This command requires an operator. If you ran "bizra up" without --team, your approver key is the
operator key.

A change that gives the agent more rights under a rule requires as many operator signatures as changing
that rule. Examples are joining a team of approvers and leaving a restricted team.`,
		Example: "  bizra agent teams support-bot support payments\n  bizra agent teams support-bot --none",
		RunE:    opts.OnNode(opts.run),
	}

	opts.AddNodeFlag(cmd)
	opts.AddChangeFlags(cmd)
	cmd.Flags().BoolVar(&opts.none, "none", false, "remove all team memberships")
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "skip the confirmation prompt when leaving a team")
	return cmd
}

func (opts *agentTeamsOptions) run(cmd *cobra.Command, region *client.Client, args []string) error {
	namesTeams := len(args) > 1
	if len(args) == 0 || namesTeams == opts.none {
		return usage.Errorf(
			"specify an agent, followed by either its teams or --none; run `bizra agent list` to see current teams")
	}

	if err := opts.DefaultToApprover(opts.ContextName()); err != nil {
		return err
	}

	name := args[0]
	teams := args[1:]
	if agreed, err := opts.confirmLeavingTeams(cmd, region, name, teams); !agreed {
		return err
	}

	operator, err := opts.Operator(cmd, region)
	if err != nil {
		return err
	}
	receipt, err := operator.SetTeams(cmd.Context(), name, teams)
	if err != nil {
		return err
	}

	shown := cmp.Or(strings.Join(teams, ", "), "none")
	return signing.ShowReceipt(cmd, receipt,
		"set the teams for %s to: %s (connected machines update within a minute)", name, shown)
}

// confirmLeavingTeams asks the user if an agent or a grant has teams that are not among its next ones.
func (opts *agentTeamsOptions) confirmLeavingTeams(
	cmd *cobra.Command, region *client.Client, name string, next []string,
) (bool, error) {
	teams, err := teamsOf(cmd, region, name)
	if errors.Is(err, wire.ErrNotFound) {
		return true, nil // the region explains why it denies the name
	}
	if err != nil {
		return cli.Preview(cmd, opts.yes, "Replace them?",
			"This replaces all teams for %s. Its current teams could not be retrieved: %v", name, err)
	}

	left := slices.DeleteFunc(teams, func(team string) bool { return slices.Contains(next, team) })
	if len(left) == 0 {
		return true, nil
	}
	return cli.Preview(cmd, opts.yes, "Remove from these teams?",
		"This removes %s from the following teams, including their rules, memories and approvals: %s.",
		name, terminal.Escape(strings.Join(left, ", ")))
}

// teamsOf returns the teams of an agent, or else of a grant.
func teamsOf(cmd *cobra.Command, region *client.Client, name string) ([]string, error) {
	agent, err := region.Agent(cmd.Context(), name)
	if !errors.Is(err, wire.ErrNotFound) {
		return agent.Teams, err
	}

	g, err := region.Grant(cmd.Context(), name)
	return g.Teams, err
}

type agentResetOptions struct {
	target.Options
	signing.OperatorOptions

	reason string
}

func newCmdReset() *cobra.Command {
	opts := &agentResetOptions{}
	cmd := &cobra.Command{
		Use:   "reset AGENT",
		Short: "Reset an agent's circuit breaker and reputation",
		Args:  cli.ExactArgs("an agent ID"),
		Long: `Close an agent's circuit breaker and restore its reputation, for all instances of the agent.

The circuit breaker opens after repeated violations. While it is open, every call except reads requires
approval. It closes automatically once the denials have stopped for a while. Before resetting it,
run "bizra log" to review what the agent attempted.

This command requires an operator. If you ran "bizra up" without --team, your approver key is the
operator key.`,
		Example: "  bizra agent reset builder --reason 'fixed its prompt'",
		RunE:    opts.OnNode(opts.run),
	}

	opts.AddNodeFlag(cmd)
	opts.AddOperatorFlags(cmd)
	cmd.Flags().StringVar(&opts.reason, "reason", "", "reason for the reset")
	return cmd
}

func (opts *agentResetOptions) run(cmd *cobra.Command, region *client.Client, args []string) error {
	if err := opts.DefaultToApprover(opts.ContextName()); err != nil {
		return err
	}

	// The argument may be the name that instances share.
	agent, err := readAgent(cmd, region, args[0])
	if err != nil {
		return err
	}
	return opts.SubmitAndShow(cmd, region, operate.ResetAgent(agent.AgentID, opts.reason),
		"closed the circuit breaker for %s", args[0])
}

type agentListOptions struct {
	target.Options

	after string
	limit int
}

func newCmdList() *cobra.Command {
	opts := &agentListOptions{}
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List agents",
		Args:    cli.ExactArgs(),
		Long:    `List the registered agents. To see their calls, run "bizra log".`,
		Example: "  bizra agent list",
		RunE:    target.ReadAndShow(&opts.Options, opts.read, printAgents),
	}

	opts.AddReadFlags(cmd)
	option.AddPageLimit(cmd, &opts.limit)
	cmd.Flags().StringVar(&opts.after, "after", "", "start after this agent ID")
	return cmd
}

func (opts *agentListOptions) read(cmd *cobra.Command, region *client.Client, _ []string) (*wire.Agents, error) {
	all := &wire.Agents{Agents: []wire.Agent{}}
	err := target.ForEachPage(opts.limit, opts.after, func(after string, limit int) (string, error) {
		page, err := region.Agents(cmd.Context(), after, limit)
		all.Agents = append(all.Agents, page.Agents...)
		all.Next = page.Next
		return page.Next, err
	})
	return all, err
}

func printAgents(w io.Writer, all *wire.Agents) {
	cli.WriteHeader(w, len(all.Agents), "agents",
		"AGENT\tTYPE\tOWNER\tREGISTERED\tSTATUS\tPUBLIC KEY\tATTENDED\tTEAMS")
	for _, a := range all.Agents {
		attended := "no"
		if a.Attended {
			attended = "yes"
		}
		if a.SelfRegistered {
			a.Owner = "-"
		}

		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n",
			a.AgentID, a.AgentType, a.Owner, describe.LogTime(a.Registered.String()), accessStatusOf(&a), a.PublicKey,
			attended, cmp.Or(strings.Join(a.Teams, ","), "-"))
	}
}

func newCmdShow() *cobra.Command {
	opts := &target.Options{}
	return opts.AddReadFlags(&cobra.Command{
		Use:     "show AGENT",
		Short:   "Show an agent's registration, history and limits",
		Args:    cli.ExactArgs("an agent ID"),
		Example: "  bizra agent show alice",
		Long: `Show an agent's registration, proof results, reputation, circuit breaker and quotas. Quota usage
is reported as of the latest ledger entry.

If several instances share the name, one of them is shown, preferably one that still has access.`,
		RunE: opts.OnNode(showAgent),
	})
}

func showAgent(cmd *cobra.Command, region *client.Client, args []string) error {
	agent, err := readAgent(cmd, region, args[0])
	if err != nil {
		return err
	}

	shown := struct {
		*wire.AgentRecord
		Limits []outcome.LimitUsage `json:"limits,omitempty"`
	}{AgentRecord: agent}
	if limits, err := region.AgentLimits(cmd.Context(), agent.AgentID); err == nil {
		shown.Limits = limits.Limits
	} else if !cli.WantsJSON(cmd) {
		cli.Note(cmd, "The limits of the rules are not shown: %v", err)
	}
	return cli.ShowAdvice(cmd, shown, func(w io.Writer) { printAgent(w, agent, shown.Limits) })
}

// describeLimit returns a limit's line, such as "daily: 450 of 500 in amount per day, until 00:00".
func describeLimit(limit *outcome.LimitUsage) string {
	text := effect.FormatAmount(limit.Limit) + " calls"
	if limit.Sum != "" {
		text = effect.FormatAmount(limit.Limit) + " in " + limit.Sum
	}
	if limit.Used != nil {
		text = effect.FormatAmount(*limit.Used) + " of " + text
	} else {
		text += " for each " + strings.ReplaceAll(limit.Each, ",", " and ")
	}

	shared := map[effect.Scope]string{effect.AcrossOwner: "its owner's agents", effect.AcrossAll: "the rule's agents"}
	text += " per " + string(limit.Per) + strings.TrimSuffix(", shared by "+shared[limit.Across], ", shared by ")
	return limit.Rule + ": " + text + ", until " + describe.Timestamp(limit.Resets.String())
}

func readAgent(cmd *cobra.Command, region *client.Client, name string) (*wire.AgentRecord, error) {
	record, err := region.Agent(cmd.Context(), name)
	if !errors.Is(err, wire.ErrNotFound) {
		return record, err
	}

	agents, err := lint.Agents(cmd.Context(), region)
	if err != nil {
		return nil, fmt.Errorf("agent %q not found, and listing its instances failed: %w", name, err)
	}
	replica := lint.FindAgent(agents, name)
	if replica == nil {
		return nil, fmt.Errorf("agent %q not found: run `bizra agent list` to see the registered agents", name)
	}

	cli.Remark(cmd, "Showing one instance of %s. Run `bizra agent list` to see all instances.", name)
	return region.Agent(cmd.Context(), replica.Agent)
}

func printAgent(w io.Writer, agent *wire.AgentRecord, limits []outcome.LimitUsage) {
	owner := "owned by " + agent.Owner
	if agent.SelfRegistered {
		owner = "self-registered, no owner"
	}
	fmt.Fprintf(w, "agent\t%s (%s) %s\n", agent.AgentID, agent.AgentType, owner)
	fmt.Fprintf(w, "public key\t%s\n", agent.PublicKey)
	fmt.Fprintf(w, "registered\t%s\n", describe.LogTime(agent.Registered.String()))
	fmt.Fprintf(w, "status\t%s\n", accessStatusOf(&agent.Agent))
	if len(agent.Teams) > 0 {
		fmt.Fprintf(w, "teams\t%s\n", strings.Join(agent.Teams, ", "))
	}
	if agent.Approver {
		fmt.Fprintf(w, "approver\tfor agents owned by %s\n", agent.Owner)
	}
	if agent.Attended {
		fmt.Fprintln(w, "attended\tconfirmations it reports count as approvals")
	}

	fmt.Fprintf(w, "entries\t%d accepted, %d denied or held\n", agent.Accepted, agent.Refused)
	fmt.Fprintf(w, "reputation\t%.2f\n", agent.Reputation)

	breaker := agent.Breaker.String()
	if agent.Closes != 0 {
		breaker += fmt.Sprintf(" until %s or `bizra agent reset %s`: every call except reads requires approval",
			describe.LogTime(agent.Closes.String()), format.Shell(agent.AgentID))
	}
	fmt.Fprintf(w, "breaker\t%s\n", breaker)

	shared := ""
	if agent.SelfRegistered {
		shared = ", shared by all self-registered agents"
	} else if agent.Quotas.Shared {
		shared = ", shared by all agents from the same invitation or login"
	}
	fmt.Fprintf(w, "quota\t%s this minute, %s today%s\n",
		quotaText(agent.Quotas.Minute), quotaText(agent.Quotas.Day), shared)
	for i := range limits {
		fmt.Fprintf(w, "limit\t%s\n", describeLimit(&limits[i]))
	}
	if agent.Until != 0 {
		fmt.Fprintf(w, "restricted\tuntil %s\n", describe.Timestamp(agent.Until.String()))
	}

	for _, machine := range agent.Machines {
		heard := describe.LogTime(machine.LastSeen.String())
		fmt.Fprintf(w, "machine\t%s: records up to number %d, most recently at %s\n",
			machine.Machine, machine.Highest, heard)
		callview.WriteGaps(w, &machine)
	}

	fmt.Fprintf(w, "as of\t%s\n", describe.LogTime(agent.LogTime.String()))
}

// accessStatusOf says whether an agent has access. An idle instance loses it with its lease, and gets it back when it
// runs.
func accessStatusOf(a *wire.Agent) string {
	switch {
	case a.Revoked != 0:
		return "revoked " + describe.LogTime(a.Revoked.String())
	case a.Inactive:
		return "inactive"
	default:
		return "active"
	}
}

func quotaText(q outcome.Quota) string {
	const mebibyte = 1 << 20
	return fmt.Sprintf("%d of %d proofs and %.1f of %.4g MiB",
		q.Proofs, q.ProofsMax, float64(q.Bytes)/mebibyte, float64(q.BytesMax)/mebibyte)
}
