package ledgercmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

type eraseOptions struct {
	target.Options
	signing.OperatorOptions

	session string
	agent   string
	reason  string
}

func newCmdErase() *cobra.Command {
	opts := &eraseOptions{}
	cmd := &cobra.Command{
		Use:   "erase [SHA256...]",
		Short: "Erase texts from every voter of the region",
		Args:  cobra.ArbitraryArgs,
		Long: `erase deletes texts by their SHA-256 ("bizra log show --texts"), or all present texts of a session
or an agent. The order to erase them becomes an entry of the ledger. Each voter overwrites the texts on its disk as
soon as it has that entry, or when it is back if it was down. Copies elsewhere, such as bundles with texts and backups
of a node's home, are not erased.`,
		Example: `  bizra ledger erase 9d61…
  bizra ledger erase --agent alice --reason 'she asked for it'`,
		RunE: opts.OnNode(opts.run),
	}

	opts.AddNodeFlag(cmd)
	opts.AddOperatorFlags(cmd)
	cmd.Flags().StringVar(&opts.session, "session", "", "erase all texts of the session with this exact id")
	cmd.Flags().StringVar(&opts.agent, "agent", "", "erase all texts of this one agent; a laptop has several")
	cmd.Flags().StringVar(&opts.reason, "reason", "", "reason; the region keeps it as a text that can be erased too")
	return cmd
}

func (opts *eraseOptions) run(cmd *cobra.Command, region *client.Client, args []string) error {
	e := operate.Erasure{Attachments: args, Session: opts.session, AgentID: opts.agent}
	// The action has a field for each way of naming texts that the user has used.
	if len(operate.Erase(e).Data) != 1 {
		return usage.Errorf("name either texts by their SHA-256, or a session with --session, or an agent with --agent")
	}
	e.Reason = opts.reason

	if err := opts.DefaultToApprover(opts.ContextName()); err != nil {
		return err
	}
	if opts.session != "" {
		return opts.eraseSession(cmd, region, operate.Erase(e))
	}
	if ids := instancesOf(cmd.Context(), region, opts.agent); len(ids) > 0 {
		return usage.Errorf("--agent takes one agent_id, and %s is a name: erase each of %s",
			opts.agent, terminal.Escape(strings.Join(ids, ", ")))
	}

	if err := opts.AsOperator(cmd, region, operate.Erase(e), "the texts are being erased"); err != nil {
		return err
	}

	if opts.agent != "" {
		fmt.Fprintf(cmd.ErrOrStderr(), "This covers only the agent %s. Its owner or its laptop may have others: "+
			"`bizra agent list` shows them.\n", opts.agent)
	}
	return nil
}

// eraseSession also reports a mistyped id, which the region accepts. It gives the order in any case, because texts can
// outlast the entries that a node lists.
func (opts *eraseOptions) eraseSession(cmd *cobra.Command, region *client.Client, order operate.Action) error {
	listed, err := region.Entries(cmd.Context(), wire.EntryQuery{Session: opts.session, Limit: 1}, opts.Token)
	if err == nil && len(listed.Entries) > 0 {
		return opts.AsOperator(cmd, region, order, "the texts are being erased")
	}

	isUnknown := err == nil && listed.Behind == nil
	if err := opts.AsOperator(cmd, region, order, "the order is recorded"); err != nil {
		return err
	}

	const advice = "`bizra log show` prints the exact id of a call's session"
	if isUnknown {
		return fmt.Errorf("the region lists no entry of session %q, so probably nothing was erased: %s",
			opts.session, advice)
	}
	cli.Note(cmd, "The node did not say whether this session exists: %s.", advice)
	return nil
}

// instancesOf returns the ids of the agents that share a name, unless the name is an agent_id itself.
func instancesOf(ctx context.Context, region *client.Client, name string) (ids []string) {
	if name == "" {
		return nil
	}

	agents, _ := lint.Agents(ctx, region) // the region denies an unknown agent_id in any case
	for i := range agents {
		switch name {
		case agents[i].AgentID:
			return nil
		case agents[i].Name:
			ids = append(ids, agents[i].AgentID)
		}
	}
	return ids
}
