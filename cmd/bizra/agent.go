package main

import (
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire/describe"
)

func newAgentCommand() *cobra.Command {
	return group("agent", "Manage the agents of a region", "",
		`  bizra agent register --operator-key operators/eu.key --owner acme --agent builder=builder.key
  bizra agent list
  bizra agent show builder`,
		newAgentRegisterCommand(), newAgentRevokeCommand(), newAgentListCommand(), newAgentShowCommand())
}

type agentRegisterOptions struct {
	clientOptions
	operatorOptions

	agentType     string
	agent         []string
	approverAgent []string
	owner         string
}

func newAgentRegisterCommand() *cobra.Command {
	opts := &agentRegisterOptions{}
	c := &cobra.Command{
		Use:   "register --agent ID=KEY --owner OWNER --operator-key FILE",
		Short: "Register agents, so that the region accepts their proofs",
		Args:  takes(),
		Example: `  bizra agent register --operator-key operators/eu.key --owner acme --agent builder=builder.key
  bizra agent register --operator-key operators/eu.key --owner ada --agent ada-laptop=9d61b19d… --agent ada-laptop.claude-code=d75a9801…`,
		RunE: opts.onNode(opts.run),
	}

	opts.addNodeFlag(c)
	opts.addOperatorFlags(c)
	neededFlag(c, &opts.owner, "owner", "who is responsible for the agents; owners hold licenses", "name who is responsible for the agent")
	c.Flags().StringVar(&opts.agentType, "agent-type", pci.AgentPAT, "type of the agents: PAT or SAT")
	restrict(c, "agent-type", &opts.agentType, "it must be PAT or SAT", oneOf(pci.AgentPAT, pci.AgentSAT))
	c.Flags().StringArrayVar(&opts.agent, "agent", nil, "`ID=KEY`: an agent_id, and its public key or its key file; only the public key leaves this machine; may be repeated")
	c.Flags().StringArrayVar(&opts.approverAgent, "approver-agent", nil, "`ID=KEY`: like --agent, but for the key of a person who approves calls of the owner's agents; may be repeated")
	return c
}

func (opts *agentRegisterOptions) run(cmd *cobra.Command, c *client.Client, _ []string) error {
	agents, err := opts.agentsToRegister()
	if err != nil {
		return err
	}

	o, err := opts.operator(cmd, c)
	if err != nil {
		return err
	}

	for _, a := range agents {
		a.Owner, a.Type = opts.owner, opts.agentType
		r, err := o.Do(cmd.Context(), operate.RegisterAgent(a))
		if err != nil && r != nil && r.Reason == "agent-exists" {
			err = fmt.Errorf("%w If it belongs to another machine with the same name, run `bizra join --name NAME` on this one", err)
		}
		if err != nil {
			return err
		}
		if err := done(cmd, r, "agent %s is registered with key %v", a.ID, a.Key); err != nil {
			return err
		}
	}

	return nil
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
		return nil, usagef("--agent is missing: name the agent and its key, such as builder=builder.key")
	}
	return agents, nil
}

// parseAgent reads ID=KEY, where KEY is a public key or a key file. flag is for errors.
func parseAgent(flag, text string) (operate.Agent, error) {
	id, keyOrFile, _ := strings.Cut(text, "=")
	key, err := federation.ParseKey(keyOrFile)
	isKey := err == nil
	if id == "" || (!isKey && !exists(keyOrFile)) {
		return operate.Agent{}, usagef("--%s %q: it must be ID=KEY, where KEY is a key file or a public key of 64 lower-case hexadecimal digits", flag, text)
	}
	if isKey {
		return operate.Agent{ID: id, Key: key}, nil
	}

	signer, err := openKeyFile(keyOrFile)
	if err != nil {
		return operate.Agent{}, fmt.Errorf("--%s: %w", flag, err)
	}
	return operate.Agent{ID: id, Key: signer.Public()}, nil
}

type agentRevokeOptions struct {
	clientOptions
	operatorOptions

	reason string
}

func newAgentRevokeCommand() *cobra.Command {
	opts := &agentRevokeOptions{}
	c := &cobra.Command{
		Use:     "revoke AGENT --operator-key FILE",
		Short:   "Revoke an agent, so that the region refuses its proofs",
		Args:    takes("an agent_id"),
		Example: "  bizra agent revoke builder --operator-key operators/eu.key --reason 'key lost'",
		RunE: opts.onNode(func(cmd *cobra.Command, c *client.Client, args []string) error {
			return opts.asOperator(cmd, c, operate.RevokeAgent(args[0], opts.reason), "agent %s is revoked", args[0])
		}),
	}

	opts.addNodeFlag(c)
	opts.addOperatorFlags(c)
	c.Flags().StringVar(&opts.reason, "reason", "", "reason for the revocation")
	return c
}

type agentListOptions struct {
	clientOptions

	after string
	limit int
}

func newAgentListCommand() *cobra.Command {
	opts := &agentListOptions{}
	c := &cobra.Command{
		Use: "list", Short: "List the agents of a region", Args: takes(), Example: "  bizra agent list --json",
		RunE: reads(&opts.clientOptions, func(cmd *cobra.Command, c *client.Client, _ []string) (*client.Agents, error) {
			all := &client.Agents{Agents: []client.Agent{}}
			return all, eachPage(opts.limit, opts.after, func(after string, limit int) (string, error) {
				page, err := c.Agents(cmd.Context(), after, limit)
				all.Agents = append(all.Agents, page.Agents...)
				all.Next = page.Next
				return page.Next, err
			})
		}, func(w io.Writer, all *client.Agents) {
			fmt.Fprintln(w, "AGENT\tTYPE\tOWNER\tREGISTERED\tREVOKED\tPUBLIC KEY")
			for _, a := range all.Agents {
				fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n",
					a.AgentID, a.AgentType, a.Owner, describe.LogTime(a.Registered.String()), revoked(&a), a.PublicKey)
			}
		}),
	}

	opts.addReadFlags(c)
	addPageFlags(c, &opts.limit)
	c.Flags().StringVar(&opts.after, "after", "", "start after this agent_id")
	return c
}

func newAgentShowCommand() *cobra.Command {
	opts := &clientOptions{}
	return opts.addReadFlags(&cobra.Command{
		Use:     "show AGENT",
		Short:   "Show an agent's registration, record and limits",
		Args:    takes("an agent_id"),
		Example: "  bizra agent show alice",
		Long: `show prints an agent's registration, the results of its proofs, its limits, and whether the region throttles or mutes it.
All values are as of the time of the region's last entry.`,
		RunE: reads(opts, func(cmd *cobra.Command, c *client.Client, args []string) (*client.AgentRecord, error) {
			a, err := c.Agent(cmd.Context(), args[0])
			return a, ifNotFound(err, "the region has no agent %q: `bizra agent list` shows the registered agents", args[0])
		}, printAgent),
	})
}

func printAgent(w io.Writer, a *client.AgentRecord) {
	fmt.Fprintf(w, "agent\t%s (%s) of %s\n", a.AgentID, a.AgentType, a.Owner)
	fmt.Fprintf(w, "public key\t%s\n", a.PublicKey)
	fmt.Fprintf(w, "registered\t%s, revoked %s\n", describe.LogTime(a.Registered.String()), revoked(&a.Agent))
	if a.Approver {
		fmt.Fprintf(w, "approver\tof other agents of %s\n", a.Owner)
	}

	fmt.Fprintf(w, "entries\t%d accepted, %d refused; %d steps failed\n", a.Accepted, a.Refused, a.Failed)
	fmt.Fprintf(w, "outcomes\t%d counted\n", a.Outcomes)
	fmt.Fprintf(w, "measured SNR\t%.4f; may claim up to %.4f\n", a.MeasuredSNR, math.Floor(a.ClaimMax*1e4)/1e4) // rounded up, the claim would be refused
	fmt.Fprintf(w, "NTU\tbelief %.4f, entropy %.4f, potential %.4f over the last %d outcomes\n",
		a.NTU.Belief, a.NTU.Entropy, a.NTU.Potential, a.Observed)
	fmt.Fprintf(w, "reputation\t%.4f\n", a.Reputation)
	breaker := a.Breaker.String()
	if a.DecidedAt != 0 {
		breaker += ", decided at " + describe.LogTime(a.DecidedAt.String())
	}

	fmt.Fprintf(w, "breaker\t%s\n", breaker)
	shared := ""
	if a.Quotas.Shared {
		shared = ", shared by all agents that registered themselves"
	}

	fmt.Fprintf(w, "quota\t%s this minute, %s this day%s\n",
		quotaText(a.Quotas.Minute), quotaText(a.Quotas.Day), shared)
	if a.Until != 0 {
		fmt.Fprintf(w, "restricted\tuntil %s\n", a.Until)
	}

	for _, machine := range a.Machines {
		heard := describe.LogTime(machine.HeardAt.String())
		fmt.Fprintf(w, "machine\t%s: records up to number %d, the last at %s\n",
			machine.Machine, machine.Highest, heard)
		printGaps(w, &machine)
	}

	fmt.Fprintf(w, "as of\t%s\n", describe.LogTime(a.LogTime.String()))
}

// printGaps prints a line for each range of records that the region has not received from a machine.
func printGaps(w io.Writer, machine *client.Numbering) {
	for _, gap := range machine.Gaps {
		missing := fmt.Sprintf("records %d to %d are missing", gap.First, gap.Last)
		switch gap.Last {
		case gap.First:
			missing = fmt.Sprintf("record %d is missing", gap.First)
		case 0:
			missing = fmt.Sprintf("it began to count anew, so records from %d on may be missing", gap.First)
		}

		since := describe.LogTime(gap.Since.String())
		fmt.Fprintf(w, "GAP\t%s on machine %s: %s, since %s\n",
			visible(machine.AgentID), machine.Machine, missing, since)
	}
}

func revoked(a *client.Agent) string {
	if a.Revoked == 0 {
		return "-"
	}
	return describe.LogTime(a.Revoked.String())
}

func quotaText(q client.Quota) string {
	const mebibyte = 1 << 20
	return fmt.Sprintf("%d of %d proofs and %.1f of %.4g MiB",
		q.Proofs, q.ProofsMax, float64(q.Bytes)/mebibyte, float64(q.BytesMax)/mebibyte)
}
