package ledgercmd

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/node/doctor"
	"github.com/bizra/bizra/sdk/wire"
)

// auditAndReport runs an audit, and records its result in the node's metrics. A skipped audit has no result.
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
		if err := doctor.CheckSpareVoter(status); err != nil {
			return fmt.Errorf("skipped the audit of %s, which would stop it if it is damaged: %w", status.Node, err)
		}
	}

	if err = doctor.CheckScratch(status.Ledger.Size); err == nil {
		err = opts.audit(cmd)
	}
	if err != nil && !errors.Is(err, trust.ErrNotConfirmed) {
		return errors.Join(err, node.ReportAudit(cmd.Context(), source, wire.AuditFailed, opts.Token))
	}
	return node.ReportAudit(cmd.Context(), source, wire.AuditPassed, opts.Token)
}
