// Package agentcmd implements `bizra agent`, which manages the agent registry of a region.
package agentcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// NewCmdAgent returns `bizra agent`.
func NewCmdAgent() *cobra.Command {
	return cli.Group("agent", "Manage the agents of a region",
		`"bizra access list" shows which operator let an agent in, and "bizra access revoke" ends its access.`,
		`  bizra agent register --operator-key operators/eu.key --owner acme --agent builder=builder.key
  bizra agent list
  bizra agent show builder`,
		newCmdRegister(), newCmdTeams(), newCmdReset(), newCmdList(), newCmdShow())
}

type agentRegisterOptions struct {
	target.Options
	signing.OperatorOptions

	agentType     string
	agent         []string
	approverAgent []string
	owner         string
	teams         []string
	attended      bool
}

func newCmdRegister() *cobra.Command {
	opts := &agentRegisterOptions{}
	cmd := &cobra.Command{
		Use:   "register --agent ID=KEY --owner OWNER",
		Short: "Register agents, so that the region accepts their proofs",
		Args:  cli.ExactArgs(),
		Long: `register is for programs that sign proofs with a key file of yours, such as "bizra submit" and HTTP
clients. Laptops and containers make their own keys: use "bizra invite laptop" and "bizra invite agent".

Each agent becomes a grant in "bizra access list". If a rule trusts its id, its owner or one of its teams, registering
it needs as many operators as a change of the rule.`,
		Example: `  bizra agent register --owner acme --agent builder=builder.key`,
		RunE:    opts.OnNode(opts.run),
	}

	opts.AddNodeFlag(cmd)
	opts.AddChangeFlags(cmd)
	option.AddRequired(cmd, &opts.owner, "owner", "who is responsible for the agents; owners hold licenses",
		"name who is responsible for the agent")
	option.AddTeams(cmd, &opts.teams, "the agents")
	cmd.Flags().BoolVar(&opts.attended, "attended", false,
		"a person works at the agents' machine, so a click that they report counts as an approval")
	cmd.Flags().StringVar(&opts.agentType, "agent-type", pci.AgentPAT, "type of the agents: PAT or SAT")
	option.Restrict(cmd, "agent-type", &opts.agentType, "it must be PAT or SAT",
		option.OneOf(pci.AgentPAT, pci.AgentSAT))
	cmd.Flags().StringArrayVar(&opts.agent, "agent", nil,
		"`ID=KEY`: an agent_id, and its public key or its key file; only the public key leaves this machine; "+
			"may be repeated")
	cmd.Flags().StringArrayVar(&opts.approverAgent, "approver-agent", nil,
		"`ID=KEY`: like --agent, but for a key that only signs decisions about calls of the owner's agents; "+
			"may be repeated")
	return cmd
}

func (opts *agentRegisterOptions) run(cmd *cobra.Command, region *client.Client, _ []string) error {
	agents, err := opts.agentsToRegister()
	if err != nil {
		return err
	}

	operator, err := opts.Operator(cmd, region)
	if err != nil {
		return err
	}

	for _, a := range agents {
		a.Owner = opts.owner
		a.Teams = opts.teams
		a.Attended = opts.attended
		a.Type = opts.agentType
		r, err := operator.Do(cmd.Context(), operate.RegisterAgent(a))
		if missing, waits := errors.AsType[*operate.MissingSignaturesError](err); waits {
			return opts.handOver(missing, &a)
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

// handOver returns the error from which the next operator's command is made. That command names only the agent that was
// signed for, and its public key in place of a file.
func (opts *agentRegisterOptions) handOver(missing *operate.MissingSignaturesError, agent *operate.Agent) error {
	if len(opts.agent)+len(opts.approverAgent) > 1 {
		return usage.Errorf("%s needs %d operators: register it with a command of its own", agent.ID, missing.Needed)
	}

	given := opts.agent
	if agent.Approver {
		given = opts.approverAgent
	}
	given[0] = agent.ID + "=" + agent.Key.String()
	return missing
}

func (opts *agentRegisterOptions) agentsToRegister() ([]operate.Agent, error) {
	var agents []operate.Agent
	for _, text := range opts.agent {
		agent, err := parseAgent("agent", text)
		if err != nil {
			return nil, err
		}
		agents = append(agents, agent)
	}

	for _, text := range opts.approverAgent {
		agent, err := parseAgent("approver-agent", text)
		if err != nil {
			return nil, err
		}
		agent.Approver = true
		agents = append(agents, agent)
	}

	if len(agents) == 0 {
		return nil, usage.Errorf("--agent is missing: name the agent and its key, such as builder=builder.key")
	}
	return agents, nil
}

// parseAgent reads ID=KEY, where KEY is a public key or a key file. flag is for errors.
func parseAgent(flag, text string) (operate.Agent, error) {
	id, keyOrFile, _ := strings.Cut(text, "=")
	key, err := federation.ParseKey(keyOrFile)
	isKey := err == nil
	if id == "" || (!isKey && !cli.FileExists(keyOrFile)) {
		return operate.Agent{}, usage.Errorf(
			"--%s %q: it must be ID=KEY, where KEY is a key file or a public key of 64 lower-case hexadecimal digits",
			flag, text)
	}
	if isKey {
		return operate.Agent{ID: id, Key: key}, nil
	}

	signer, err := cli.OpenKeyFile(keyOrFile)
	if err != nil {
		return operate.Agent{}, fmt.Errorf("--%s: %w", flag, err)
	}
	return operate.Agent{ID: id, Key: signer.Public()}, nil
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
		Short: "Set the teams of an agent, a laptop or an approver",
		Args:  cobra.ArbitraryArgs,
		Long: `teams replaces all teams of NAME. Rules select by teams, a team's memories need membership, and a
rule can demand the signature of a team's approver. A team exists as soon as it has a member.

NAME is from "bizra agent list" or "bizra access list". The name of an invitation or a laptop covers all its present
and future agents. A laptop's approver has a name and teams of its own.

Only an operator can do this. After "bizra up" without a team, that is you, with the key that approves calls.

Joining a team that a rule exempts or asks, or leaving one that a rule restricts, needs as many operators as a change of
the rule.`,
		Example: "  bizra agent teams support-bot support payments\n  bizra agent teams support-bot --none",
		RunE:    opts.OnNode(opts.run),
	}

	opts.AddNodeFlag(cmd)
	opts.AddChangeFlags(cmd)
	cmd.Flags().BoolVar(&opts.none, "none", false, "remove it from all teams")
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "do not ask before it leaves a team")
	return cmd
}

func (opts *agentTeamsOptions) run(cmd *cobra.Command, region *client.Client, args []string) error {
	namesTeams := len(args) > 1
	if len(args) == 0 || namesTeams == opts.none {
		return usage.Errorf(
			"name an agent, and then either all its teams or --none; `bizra agent list` shows the teams")
	}

	if err := opts.DefaultToApprover(opts.ContextName()); err != nil {
		return err
	}

	name := args[0]
	teams := args[1:]
	if agreed, err := opts.agreesToLeave(cmd, region, name, teams); !agreed {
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
		"the teams of %s are now: %s (connected machines follow within a minute)", name, shown)
}

// agreesToLeave asks the user if an agent or a grant has teams that are not among its next ones.
func (opts *agentTeamsOptions) agreesToLeave(
	cmd *cobra.Command, region *client.Client, name string, next []string,
) (bool, error) {
	teams, err := teamsOf(cmd, region, name)
	if errors.Is(err, wire.ErrNotFound) {
		return true, nil // the region explains why it denies the name
	}
	if err != nil {
		return cli.Preview(cmd, opts.yes, "Replace them?",
			"This replaces all teams of %s. The node does not show them: %v", name, err)
	}

	left := slices.DeleteFunc(teams, func(team string) bool { return slices.Contains(next, team) })
	if len(left) == 0 {
		return true, nil
	}
	return cli.Preview(cmd, opts.yes, "Remove it from them?",
		"This removes %s from these teams, with their rules, memories and approvals: %s.",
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
		Short: "Close an agent's circuit breaker, and restore its reputation",
		Args:  cli.ExactArgs("an agent_id"),
		Long: `After many denied calls, an agent's circuit breaker opens, and every call but a read requires approval.
It closes by itself once the denials have stopped for a while. reset closes it now, for all instances of the agent.
First check with "bizra log" what the agent has tried.

Only an operator can do this. After "bizra up" without a team, that is you, with the key that approves calls.`,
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
	agent, err := readAgent(cmd, region, args)
	if err != nil {
		return err
	}
	return opts.AsOperator(cmd, region, operate.ResetAgent(agent.AgentID, opts.reason),
		"the circuit breaker of %s is closed", args[0])
}

type agentListOptions struct {
	callview.FilterOptions

	calls bool
	after string
	limit int
}

func newCmdList() *cobra.Command {
	opts := &agentListOptions{}
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the agents of a region, or count their calls",
		Args:  cli.ExactArgs(),
		Long: `list shows the registered agents. With --calls, or with a filter of "bizra log", it counts the calls of
each agent instead, those with most calls first.`,
		Example: "  bizra agent list\n  bizra agent list --effect production --since 7d",
		RunE:    opts.run,
	}

	opts.AddReadFlags(cmd)
	option.AddPageLimit(cmd, &opts.limit)
	cmd.Flags().StringVar(&opts.after, "after", "", "start after this agent_id")
	cmd.Flags().BoolVar(&opts.calls, "calls", false, "count the calls of each agent")
	opts.AddFilterFlags(cmd)
	return cmd
}

func (opts *agentListOptions) run(cmd *cobra.Command, args []string) error {
	if !opts.calls && !opts.HasFilter() {
		return target.ReadAndShow(&opts.Options, opts.read, printAgents)(cmd, args)
	}
	if opts.after != "" {
		return usage.Errorf("--after: counts of calls have no pages")
	}
	return opts.WithCalls(opts.countCalls)(cmd, args)
}

func (opts *agentListOptions) read(cmd *cobra.Command, region *client.Client, _ []string) (*wire.Agents, error) {
	all := &wire.Agents{Agents: []wire.Agent{}}
	err := target.EachPage(opts.limit, opts.after, func(after string, limit int) (string, error) {
		page, err := region.Agents(cmd.Context(), after, limit)
		all.Agents = append(all.Agents, page.Agents...)
		all.Next = page.Next
		return page.Next, err
	})
	return all, err
}

func printAgents(w io.Writer, all *wire.Agents) {
	fmt.Fprintln(w, "AGENT\tTYPE\tOWNER\tREGISTERED\tREVOKED\tPUBLIC KEY\tATTENDED\tTEAMS")
	for _, a := range all.Agents {
		attended := "no"
		if a.Attended {
			attended = "yes"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n",
			a.AgentID, a.AgentType, a.Owner, describe.LogTime(a.Registered.String()), revoked(&a), a.PublicKey,
			attended, cmp.Or(strings.Join(a.Teams, ","), "-"))
	}
}

func newCmdShow() *cobra.Command {
	opts := &target.Options{}
	return opts.AddReadFlags(&cobra.Command{
		Use:     "show AGENT",
		Short:   "Show an agent's registration, record and limits",
		Args:    cli.ExactArgs("an agent_id"),
		Example: "  bizra agent show alice",
		Long: `show prints an agent's registration, the results of its proofs, its reputation, its circuit
breaker and its quotas. The quotas are as of the region's last entry.

For the name that replicas share, it shows one of them, if possible one that has access.`,
		RunE: target.ReadAndShow(opts, readAgent, printAgent),
	})
}

func readAgent(cmd *cobra.Command, region *client.Client, args []string) (*wire.AgentRecord, error) {
	name := args[0]
	record, err := region.Agent(cmd.Context(), name)
	if !errors.Is(err, wire.ErrNotFound) {
		return record, err
	}

	agents, err := lint.Agents(cmd.Context(), region)
	if err != nil {
		return nil, fmt.Errorf("the region has no agent %q, and did not list its replicas: %w", name, err)
	}
	replica := lint.FindAgent(agents, name)
	if replica == nil {
		return nil, fmt.Errorf("the region has no agent %q: `bizra agent list` shows the registered agents", name)
	}

	cli.Remark(cmd, "This is one agent with the name %s. `bizra agent list` shows all.", name)
	return region.Agent(cmd.Context(), replica.Agent)
}

func printAgent(w io.Writer, agent *wire.AgentRecord) {
	owner := "of " + agent.Owner
	if agent.SelfRegistered {
		owner = "with no owner: it registered itself"
	}
	fmt.Fprintf(w, "agent\t%s (%s) %s\n", agent.AgentID, agent.AgentType, owner)
	fmt.Fprintf(w, "public key\t%s\n", agent.PublicKey)
	fmt.Fprintf(w, "registered\t%s, revoked %s\n", describe.LogTime(agent.Registered.String()), revoked(&agent.Agent))
	if len(agent.Teams) > 0 {
		fmt.Fprintf(w, "teams\t%s\n", strings.Join(agent.Teams, ", "))
	}
	if agent.Approver {
		fmt.Fprintf(w, "approver\tof the agents of %s\n", agent.Owner)
	}
	if agent.Attended {
		fmt.Fprintln(w, "attended\ta click that it reports counts as an approval")
	}

	fmt.Fprintf(w, "entries\t%d accepted, %d denied\n", agent.Accepted, agent.Refused)
	fmt.Fprintf(w, "reputation\t%.2f\n", agent.Reputation)

	breaker := agent.Breaker.String()
	if agent.Closes != 0 {
		breaker += fmt.Sprintf(" until %s or `bizra agent reset %s`: every call but a read requires approval",
			describe.LogTime(agent.Closes.String()), agent.AgentID)
	}
	fmt.Fprintf(w, "breaker\t%s\n", breaker)

	shared := ""
	if agent.SelfRegistered {
		shared = ", shared by all agents that registered themselves"
	} else if agent.Quotas.Shared {
		shared = ", shared by all agents of its invitation"
	}
	fmt.Fprintf(w, "quota\t%s this minute, %s this day%s\n",
		quotaText(agent.Quotas.Minute), quotaText(agent.Quotas.Day), shared)
	if agent.Until != 0 {
		fmt.Fprintf(w, "restricted\tuntil %s\n", agent.Until)
	}

	for _, machine := range agent.Machines {
		heard := describe.LogTime(machine.HeardAt.String())
		fmt.Fprintf(w, "machine\t%s: records up to number %d, the last at %s\n",
			machine.Machine, machine.Highest, heard)
		callview.WriteGaps(w, &machine)
	}

	fmt.Fprintf(w, "as of\t%s\n", describe.LogTime(agent.LogTime.String()))
}

func revoked(a *wire.Agent) string {
	if a.Revoked == 0 && a.Inactive {
		return "its access has ended"
	}
	if a.Revoked == 0 {
		return "-"
	}
	return describe.LogTime(a.Revoked.String())
}

func quotaText(q outcome.Quota) string {
	const mebibyte = 1 << 20
	return fmt.Sprintf("%d of %d proofs and %.1f of %.4g MiB",
		q.Proofs, q.ProofsMax, float64(q.Bytes)/mebibyte, float64(q.BytesMax)/mebibyte)
}

// countCalls lists the agents whose calls the filters select, those with most calls first.
func (opts *agentListOptions) countCalls(cmd *cobra.Command, from callview.Source, _ []string) error {
	q, err := opts.Query(cmd, from)
	if err != nil {
		return err
	}

	agents, err := from.Agents(cmd.Context(), q)
	if err != nil {
		return err
	}
	if len(agents) == 0 && !cli.WantsJSON(cmd) {
		return callview.NoteNoCalls(cmd, from)
	}

	if opts.limit > 0 {
		agents = agents[:min(len(agents), opts.limit)]
	}

	return cli.Show(cmd, append([]wire.AgentCalls{}, agents...), func(w io.Writer) {
		t := terminal.Table{Main: 1}
		t.Add("AGENT", "PERSON", "CALLS", "DENIED", "WAITING", "LAST")
		for _, a := range agents {
			t.Add(a.AgentID, a.Person, strconv.FormatInt(a.Calls, 10), strconv.FormatInt(a.Denied, 10),
				strconv.FormatInt(a.Pending, 10),
				describe.ShortTime(a.Last))
		}
		t.Fit(terminal.Width(cmd.OutOrStdout()))
		fmt.Fprint(w, t.Text())
	})
}
