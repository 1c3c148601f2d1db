package ledgercmd

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/node/doctor"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// auditAndReport runs an audit, and records its result in the node's metrics.
func (opts *auditOptions) auditAndReport(cmd *cobra.Command) error {
	node, err := opts.dialAudited(cmd)
	if err != nil {
		return err
	}
	defer node.Close()

	status, err := node.Status(cmd.Context())
	if err != nil {
		return err
	}

	source := wire.AuditOfBackup
	if opts.backup == "" {
		source = wire.AuditOfNode
		err = opts.auditNode(cmd, node, status)
	} else {
		err = opts.replay(cmd, status)
	}

	if err != nil && !errors.Is(err, trust.ErrNotConfirmed) {
		return errors.Join(err, node.ReportAudit(cmd.Context(), source, wire.AuditFailed, opts.Token))
	}
	return node.ReportAudit(cmd.Context(), source, wire.AuditPassed, opts.Token)
}

// auditNode lets the node check its own disk first, because a voter stops if the replay reads a damaged entry.
func (opts *auditOptions) auditNode(cmd *cobra.Command, node *client.Client, status *wire.Status) error {
	checked, err := node.CheckDisk(cmd.Context(), opts.Token)
	if err != nil {
		return err
	}
	if checked.Fault != "" {
		return fmt.Errorf("the check of %s failed: %s", status.Node, terminal.Escape(checked.Fault))
	}

	retention := &status.Retention
	hasArchivedAll := retention.Archive != "" && retention.Archive != wire.NoArchive && retention.ArchiveFirst == 0
	if status.Ledger.First == 0 || hasArchivedAll || status.Role != wire.RoleVoter || opts.listsCalls() {
		return opts.replay(cmd, status)
	}

	// A replay would need the first entries. The voter has verified the others, and verifies the attachments it serves.
	first := status.Ledger.First
	for from := &first; from != nil; {
		page, err := node.EntryAttachments(cmd.Context(), *from, opts.Token)
		if err != nil {
			return err
		}
		from = page.Next
	}

	size := status.Ledger.Size
	report := auditReport{
		Valid: true, Federation: status.Federation, Region: status.Region, Entries: size,
		FirstEntry: first, ReplayedFrom: size,
	}
	return cli.Showf(cmd, report, "%s has found no damage. Its ledger was not replayed, because no archive has all "+
		"entries before %d.\n", status.Node, first)
}

func (opts *auditOptions) replay(cmd *cobra.Command, status *wire.Status) error {
	if err := doctor.CheckScratch(status.Ledger.Size); err != nil {
		return err
	}
	return opts.audit(cmd)
}
