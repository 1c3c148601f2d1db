package ledgercmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/pci"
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
	yes     bool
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
of a node's home, are not erased.

erase first counts the texts, and asks you. If a voter has never had them, the order is still recorded, because a backup
may have them, but the exit code is 1.`,
		Example: `  bizra ledger erase 9d61…
  bizra ledger erase --agent alice --reason 'she asked for it'`,
		RunE: opts.OnNode(opts.run),
	}

	opts.AddNodeFlag(cmd)
	opts.AddOperatorFlags(cmd)
	cmd.Flags().StringVar(&opts.session, "session", "", "erase all texts of the session with this exact id")
	cmd.Flags().StringVar(&opts.agent, "agent", "", "erase all texts of this one agent; a laptop has several")
	cmd.Flags().StringVar(&opts.reason, "reason", "", "reason; the region keeps it as a text that can be erased too")
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "erase without asking")
	return cmd
}

func (opts *eraseOptions) run(cmd *cobra.Command, region *client.Client, args []string) error {
	erasure := operate.Erasure{Attachments: args, Session: opts.session, AgentID: opts.agent}
	// The action has a field for each way of naming texts that the user has used.
	if len(operate.Erase(erasure).Data) != 1 {
		return usage.Errorf("name either texts by their SHA-256, or a session with --session, or an agent with --agent")
	}
	erasure.Reason = opts.reason

	for _, digest := range args {
		var sum [32]byte
		if !pci.DecodeHex(sum[:], digest) {
			return usage.Errorf("%q is not a SHA-256: `bizra log show --texts` prints its 64 digits", digest)
		}
	}

	if err := opts.DefaultToApprover(opts.ContextName()); err != nil {
		return err
	}
	if ids := instancesOf(cmd.Context(), region, opts.agent); len(ids) > 0 {
		return usage.Errorf("--agent takes one agent_id, and %s is a name: erase each of %s",
			opts.agent, terminal.Escape(strings.Join(ids, ", ")))
	}

	// An operator who may not read can still erase.
	count, err := opts.count(cmd.Context(), region, args)
	if err != nil {
		cli.Note(cmd, "warning: the node does not say what this erases, or whether the names are right: %v", err)
	}
	opts.noteCopies(cmd, region)
	if agreed, err := cli.Preview(cmd, opts.yes, "Erase them?", "%s", opts.preview(args, count)); !agreed {
		return err
	}

	missed := opts.missed(count)
	result := "the texts are being erased"
	if missed != nil {
		result = "the order is recorded"
	}

	// The order is given in any case, because a backup or an archive can have texts that the voters have pruned.
	if err := opts.AsOperator(cmd, region, operate.Erase(erasure), "%s", result); err != nil {
		return err
	}
	return missed
}

// noteCopies warns if the erasure leaves copies of a call's arguments. The request for its approval has such copies,
// and may be in another session, or from another instance of the agent.
func (opts *eraseOptions) noteCopies(cmd *cobra.Command, region *client.Client) {
	if opts.session == "" && opts.agent == "" {
		return
	}

	copies, err := opts.copies(cmd.Context(), region)
	if len(copies) > 0 {
		cli.Note(cmd, "warning: requests for approval elsewhere have copies of these calls' arguments. "+
			"To erase them too, run:\n  bizra ledger erase %s%s", strings.Join(copies, " "), opts.FlagText())
	}
	if err != nil {
		cli.Note(cmd, "warning: requests for approval may have further copies of these calls' arguments: %v", err)
	}
}

// copies returns the SHA-256 of the attachments that approved calls have outside the selected session or agent.
func (opts *eraseOptions) copies(ctx context.Context, region *client.Client) (digests []string, _ error) {
	query := wire.ActivityQuery{Session: opts.session, Agent: opts.agent, Decision: wire.CallApproved}
	page, err := region.Calls(opts.Token).List(ctx, query)
	if err != nil {
		return nil, err
	}

	for i := range page.Calls {
		for _, index := range page.Calls[i].Entries {
			found, err := opts.copiesIn(ctx, region, index)
			if err != nil {
				return digests, err
			}
			digests = append(digests, found...)
		}
	}

	if page.Next != 0 {
		err = fmt.Errorf("only the latest %d approved calls were checked", len(page.Calls))
	}
	return slices.Compact(slices.Sorted(slices.Values(digests))), err
}

// copiesIn returns the SHA-256 of the attachments of a request that the erasure does not cover.
func (opts *eraseOptions) copiesIn(ctx context.Context, region *client.Client, index int64) ([]string, error) {
	entry, err := region.Entry(ctx, strconv.FormatInt(index, 10), opts.Token)
	if err != nil {
		return nil, err
	}

	isRequest := entry.Receipt != nil && entry.Gate != "" && entry.Session != ""
	if !isRequest || entry.Session == opts.session || entry.AgentID == opts.agent {
		return nil, nil
	}

	texts, err := region.Attachments(ctx, entry.Receipt.Digest, opts.Token)
	digests := make([]string, len(texts))
	for i := range texts {
		digests[i] = fmt.Sprintf("%x", texts[i].Sum())
	}
	return digests, err
}

// count returns what the erasure covers on one voter.
func (opts *eraseOptions) count(
	ctx context.Context, region *client.Client, digests []string,
) (*wire.AttachmentCount, error) {
	if len(digests) == 0 {
		return region.CountAttachments(ctx, nil, opts.session, opts.agent, opts.Token)
	}

	total := &wire.AttachmentCount{}
	for some := range slices.Chunk(slices.Compact(slices.Sorted(slices.Values(digests))), wire.CountedDigestsMax) {
		count, err := region.CountAttachments(ctx, some, "", "", opts.Token)
		if err != nil {
			return nil, err
		}

		if count.Attachments > 0 {
			total.First = min(cmp.Or(total.First, count.First), count.First)
			total.Last = max(total.Last, count.Last)
		}
		total.Attachments += count.Attachments
		total.Bytes += count.Bytes
		total.Erased += count.Erased
		total.Unknown = append(total.Unknown, count.Unknown...)
	}
	return total, nil
}

// subject names the texts that the user has selected.
func (opts *eraseOptions) subject(digests []string) string {
	switch {
	case opts.session != "":
		return fmt.Sprintf("all texts of session %q", opts.session)
	case opts.agent != "":
		return fmt.Sprintf("all texts of the agent %q", opts.agent)
	default:
		return "the texts with the SHA-256 " + format.List(digests)
	}
}

// preview describes the erasure. count is nil if it is not known.
func (opts *eraseOptions) preview(digests []string, count *wire.AttachmentCount) string {
	lines := []string{"This permanently erases " + opts.subject(digests) + " from every voter."}

	if count != nil && count.Attachments > 0 {
		lines = append(lines, fmt.Sprintf("It covers %s (%s), in entries %d to %d.",
			format.Count(count.Attachments, "text", "texts"), format.Bytes(count.Bytes), count.First, count.Last))
	}
	if count != nil && count.Erased > 0 {
		lines = append(lines, "Already erased: "+format.Count(count.Erased, "text", "texts")+".")
	}
	if missed := opts.missed(count); missed != nil {
		lines = append(lines, "warning: "+missed.Error())
	}
	if opts.agent != "" {
		lines = append(lines, "This covers only the agent "+opts.agent+". Its owner or its laptop may have others: "+
			"`bizra agent list` shows them.")
	}
	return strings.Join(lines, "\n")
}

// missed returns an error if the user has probably mistyped a name, which the region would accept. It refuses an
// unknown agent by itself.
func (opts *eraseOptions) missed(count *wire.AttachmentCount) error {
	switch {
	case count == nil:
		return nil
	case len(count.Unknown) > 0:
		return fmt.Errorf("the voter has no text with the SHA-256 %s: compare it with `bizra log show --texts`",
			terminal.Escape(format.List(count.Unknown)))
	case opts.session != "" && count.Attachments+count.Erased == 0:
		return fmt.Errorf("the voter has no text of session %q: `bizra log show` prints the exact id of a call's "+
			"session", opts.session)
	default:
		return nil
	}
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
