package signing

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
)

// Propose proposes the next document as the operator in --operator-key, and prints the result. It returns the
// operator's key.
func (opts *OperatorOptions) Propose(
	cmd *cobra.Command, region *client.Client, was, next *federation.Document, removals ...entry.Removal,
) (pci.Signer, error) {
	operator, err := opts.Operator(cmd, region)
	if err != nil {
		return nil, err
	}
	return operator.Key, Propose(cmd, operator, was, next, removals...)
}

// Propose proposes the next federation document, and prints the result.
func Propose(
	cmd *cobra.Command, operator *operate.Operator, was, next *federation.Document, removals ...entry.Removal,
) error {
	// A document may come from a file or another region. An invalid condition in the active constitution must
	// not block other changes.
	if next.Constitution.PolicyHash() != was.Constitution.PolicyHash() {
		if err := lint.CheckChange(&was.Constitution, &next.Constitution); err != nil {
			return fmt.Errorf("%w; fix the constitution, then validate it with `bizra check --constitution FILE`", err)
		}
	}

	if err := CheckCompetingProposals(cmd, operator.Client, was, next); err != nil {
		return err
	}

	proposal, err := operator.Propose(cmd.Context(), was, next, removals...)
	if err != nil {
		return err
	}
	if proposal.Active {
		return ShowReceipt(cmd, proposal.Receipt, "version %d of the federation document is active, policy hash %s",
			next.Version, next.Constitution.PolicyHash())
	}

	text := "Enough regions have approved it, and they will adopt it within seconds."
	if missing := operate.DescribeMissingApprovals(was, next, proposal.Approved); missing != "" {
		command := fmt.Sprintf("bizra federation approve %.4x --operator-key FILE", next.Digest())
		text = missing + " To approve it, an operator of another region runs:\n\n  " + format.Command(command) + "\n"
		if advice := DevApprovalAdvice(cmd, was, next, proposal.Approved); advice != "" {
			text = missing + " " + advice
		}
	}

	// The approval is recorded, so a missing status must not fail the command.
	if status, err := operator.Client.Status(cmd.Context()); err == nil {
		text = cmp.Or(operate.DescribeMissingVotes(was, status), text)
	}
	return cli.Showf(cmd, proposal.Receipt,
		"Region %s approved version %d of the federation document. %s\nRun `bizra federation show` to track "+
			"progress.\n",
		proposal.Receipt.Region, next.Version, text)
}

// DevApprovalAdvice tells the user of `bizra dev` how to add the approvals that a document still needs. It returns ""
// for other users, or if next is nil.
func DevApprovalAdvice(cmd *cobra.Command, was, next *federation.Document, approved []string) string {
	chosen := target.ChoiceOf(cmd)
	if chosen.DevLogin == "" || next == nil {
		return ""
	}

	lines := "To approve it as the operator of other regions, run:\n\n"
	for _, region := range slices.Concat(was.ChangedRegions(next), was.RegionNames()) {
		if slices.Contains(approved, region) || operate.DescribeMissingApprovals(was, next, approved) == "" {
			continue
		}

		approved = append(approved, region)
		command := fmt.Sprintf("bizra federation approve %x --yes --context %s",
			next.Digest(), format.Path(chosen.DevLoginFor(region)))
		lines += "  " + format.Command(command) + "\n"
	}
	return lines
}
