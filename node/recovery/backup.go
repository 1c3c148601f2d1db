package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"slices"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
)

const outdatedAdvice = "The backup is older than your federation document: use a newer backup. If you have none and " +
	"no key was stolen, recover into a new data directory, with your copy of the older document as --federation. " +
	"This undoes the later changes, so run `bizra login --node MULTIADDR` for each login afterward"

// damageAdvice has a condition, because a forged or foreign backup causes the same errors as a damaged one.
const damageAdvice = "If this is the right backup, restore the damaged file from another copy, or see " +
	`"A backup is damaged" in docs/cluster/backup.md`

// RestoreOrSalvage is [Restore]. If the backup is damaged, it reports that, and tries again with only the entries, the
// documents and the latest certificate. If entries are damaged too, it tries to start from a later snapshot.
func RestoreOrSalvage(
	ctx context.Context, dir string, from backup.Dir, options RestoreOptions, trusted ...*federation.Document,
) (Restored, error) {
	source := Backup{Dir: from, Source: from, RestoreOptions: options}
	report, err := Restore(ctx, dir, source, trusted...)
	if !isDamage(err) {
		return report, err
	}

	if isOutdated(ctx, from, trusted) {
		return report, fmt.Errorf("%w\n%s", err, outdatedAdvice)
	}

	options.Damaged(err)
	if source.Source, err = from.Salvage(ctx); err == nil {
		report, err = Restore(ctx, dir, source, trusted...)
	}
	if !isDamage(err) {
		return report, err
	}

	// If this fails too, the earlier error says more: every snapshot of a foreign backup looks damaged.
	source.Source = from
	source.FromSnapshot = true
	source.Damaged = func(error) {}
	partial, partialErr := Restore(ctx, dir, source, trusted...)
	if isDamage(partialErr) {
		return report, err
	}
	return partial, partialErr
}

func isDamage(err error) bool {
	return errors.Is(err, audit.ErrInvalid) || errors.Is(err, wire.ErrNotFound) || errors.Is(err, backup.ErrDamaged)
}

// Audit is [audit.Run] with a store in a directory, where the next audit continues. If dir is "", it uses a temporary
// one. If the source is a backup, Audit also checks its other files, and returns what it contains. A backup that
// lacks the first entries is replayed from its base snapshot.
func Audit(
	ctx context.Context, dir string, cfg audit.Config,
) (report audit.Report, contents *backup.Contents, err error) {
	if dir == "" {
		if dir, err = os.MkdirTemp("", "bizra-audit-"); err != nil {
			return report, nil, fmt.Errorf("create audit directory: %w", err)
		}
		defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	}

	if cfg.Progress == nil {
		cfg.Progress = func(int64, int64) {}
	}

	st, err := pebblestore.Open(dir, pebblestore.Options{Series: fsm.Series(), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return report, nil, fmt.Errorf("open audit directory: %w", err)
	}

	from, isBackup := cfg.Source.(backup.Dir)
	if isBackup {
		err = importBase(ctx, from, from, st, cfg.Progress)
	}
	if disk, isDisk := cfg.Source.(*stoppedNode); isDisk {
		err = disk.importBase(ctx, st)
	}
	if err == nil {
		cfg.Store = st
		cfg.Workers = runtime.GOMAXPROCS(0)
		report, err = audit.Run(ctx, cfg)
	}

	err = errors.Join(err, st.Sync(), st.Close())
	if !isBackup {
		return report, nil, err
	}

	// The replay ends at the first damaged attachment file, but the check names them all.
	if err == nil || errors.Is(err, attachmentstore.ErrDamaged) {
		contents, checkErr := from.Check(ctx, cfg.Progress)
		if checkErr != nil {
			return report, nil, checkErr
		}
		report.MissingInputs = contents.Inputs // also of the entries that earlier audits have replayed
		if err = cmp.Or(contents.Err(), err); err == nil {
			err = from.CheckEntries(ctx, report.Resumed)
		}
		return report, contents, err
	}

	if isDamage(err) {
		err = fmt.Errorf("%w. %s", err, damageAdvice)
	}
	return report, nil, err
}

// isOutdated reports whether a backup ends before a trusted document. Salvaging cannot help then.
func isOutdated(ctx context.Context, from backup.Dir, trusted []*federation.Document) bool {
	last, err := from.Document(ctx)
	return err == nil && slices.ContainsFunc(trusted, func(d *federation.Document) bool {
		return d.Version > last.Version
	})
}
