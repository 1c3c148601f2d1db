package recovery

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/storage/callreport"
)

// CallAudit is an audit that also lists the tool calls in the ledger.
type CallAudit struct {
	Audit audit.Config // without a Store
	// DataDir names a stopped node, which then takes the place of Audit.Source.
	DataDir string
	// ProgressDir is the directory of [Audit]. The list also has the calls that earlier audits have replayed there.
	ProgressDir string
	// Scratch is the parent of the temporary files; "" means the system's temporary directory.
	Scratch string

	// List has the filters and Progress. Run sets its other fields.
	List callreport.Config
	// Visit is called for each call, and only after the ledger was found valid.
	Visit func(*wire.Call) error
}

// AuditedCalls is the result of [CallAudit.Run].
type AuditedCalls struct {
	Report   audit.Report
	Contents *backup.Contents     // nil unless a backup was audited
	Coverage *callreport.Coverage // nil after an error
}

// Run audits the ledger, and then lists its calls. It returns the errors of [Audit] and of Visit.
func (a CallAudit) Run(ctx context.Context) (result AuditedCalls, err error) {
	a.Scratch, err = os.MkdirTemp(a.Scratch, "bizra-audit-")
	if err != nil {
		return result, fmt.Errorf("create audit directory: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(a.Scratch)) }()

	if a.DataDir != "" {
		err = withStoppedNode(a.DataDir, func(node *stoppedNode) (err error) {
			result, err = a.runOnDisk(ctx, node)
			return err
		})
		return result, err
	}

	if node, isNode := a.Audit.Source.(backup.Source); isNode {
		return a.runOnNode(ctx, node)
	}
	return a.run(ctx)
}

func (a CallAudit) runOnDisk(ctx context.Context, node *stoppedNode) (AuditedCalls, error) {
	size, err := node.view.Ledger().Size()
	if err != nil {
		return AuditedCalls{}, err
	}

	a.Audit.Source = node
	a.ProgressDir = ""
	result, err := a.run(ctx)
	result.countUncertified(size)
	return result, err
}

func (a CallAudit) runOnNode(ctx context.Context, node backup.Source) (AuditedCalls, error) {
	result, err := a.run(ctx)

	// Without its archive, a node that has pruned can be replayed only from its snapshot. A new backup begins there.
	if backup.IsPruned(err) {
		copied := backup.Dir(filepath.Join(a.Scratch, "backup"))
		_, err = backup.Run(ctx, backup.Config{
			Source:       node,
			Dir:          copied,
			Token:        a.Audit.Token,
			Document:     a.Audit.Document,
			Progress:     a.Audit.Progress,
			AllowPartial: true,
		})
		if err != nil {
			return AuditedCalls{}, fmt.Errorf("copy the ledger of a pruned node: %w", err)
		}

		a.Audit.Source = copied
		a.ProgressDir = filepath.Join(a.Scratch, "from-snapshot")
		result, err = a.run(ctx)
	}
	if err != nil {
		return result, err
	}

	// The statement excludes later entries anyway, so it can do without their number.
	if status, err := node.Status(ctx); err == nil {
		result.countUncertified(status.Ledger.Size)
	}
	return result, nil
}

func (a CallAudit) run(ctx context.Context) (result AuditedCalls, err error) {
	if a.ProgressDir == "" {
		a.ProgressDir = filepath.Join(a.Scratch, "state")
	}

	result.Report, result.Contents, err = Audit(ctx, a.ProgressDir, a.Audit)
	if err != nil {
		return result, err
	}

	err = withStore(osEnv{}, a.ProgressDir, func(st store.Store) error {
		result.Coverage, err = a.list(ctx, st, &result.Report)
		return err
	})
	return result, err
}

// list lists the calls in the store that an audit has left.
func (a CallAudit) list(
	ctx context.Context, st store.Store, report *audit.Report,
) (_ *callreport.Coverage, err error) {
	machine, err := fsm.Open(st, fsm.Config{Region: report.Region, Own: report.Document})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, machine.Close()) }()

	// The store was unlocked for a moment, and another audit may have added entries that it has not verified.
	if machine.Size() != report.Entries {
		return nil, fmt.Errorf("another audit is using %s: wait for it to finish", a.ProgressDir)
	}

	a.List.Ledger = machine
	a.List.Source = a.Audit.Source
	a.List.Token = a.Audit.Token
	a.List.Dir = a.Scratch
	return callreport.List(ctx, a.List, func(call *wire.Call) error {
		call.Attested = len(report.Attested.Cosigners) > 0 // the certificate covers every listed call
		return a.Visit(call)
	})
}

// countUncertified counts the entries that the source claims to have beyond the certificate.
func (r *AuditedCalls) countUncertified(size int64) {
	if r.Coverage != nil {
		r.Coverage.Uncertified = max(0, size-r.Report.Entries)
	}
}
