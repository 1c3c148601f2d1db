package recovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/storage/backup"
)

// Backup is the input of [Restore].
type Backup struct {
	RestoreOptions
	Dir    backup.Dir
	Source audit.Source // Dir, or what can be salvaged of it
	// FromSnapshot makes the restore start from the latest snapshot, without the earlier entries.
	FromSnapshot bool
}

// RestoreOptions says how a backup is restored.
type RestoreOptions struct {
	Progress func(done, total int64)
	Damaged  func(error) // called for each damaged file that the restore can do without
}

// Restored is the result of [Restore].
type Restored struct {
	audit.Report
	First int64 // the first entry that the data directory has; earlier ones are only in the backup
}

// Restore makes a backup the state of a new read replica. It executes and keeps every entry. The read replica can
// then follow its region, or the region can continue with it ([Open]). After an interruption, the next call continues.
//
// The document of the data directory, and each trusted one, must have been active in the ledger. But if the former
// has several regions and is later than the backup, Restore trusts the backup for now, and [FetchAttested] verifies it.
func Restore(
	ctx context.Context, dir string, from Backup, trusted ...*federation.Document,
) (report Restored, err error) {
	locked, err := datadir.Lock(dir)
	if err != nil {
		return report, err
	}
	defer func() { err = errors.Join(err, locked.Unlock()) }()

	if locked.Votes() {
		return report, fmt.Errorf("restore: %s is a voter's data directory, and a voter restored from a backup "+
			"could vote twice: restore into the data directory of a new read replica",
			dir)
	}
	if _, err := os.Stat(locked.Path(datadir.DirFollow)); !errors.Is(err, os.ErrNotExist) {
		return report, errors.Join(err, fmt.Errorf("restore: %s already contains a ledger: restore into a new "+
			"data directory", dir))
	}

	// The two ways to restore cannot continue each other's work.
	storeDir := locked.Path(datadir.DirRestoring)
	otherDir := storeDir + "-from-snapshot"
	if from.FromSnapshot {
		storeDir, otherDir = otherDir, storeDir
	}
	if err := os.RemoveAll(otherDir); err != nil {
		return report, fmt.Errorf("restore: %w", err)
	}

	trusted = slices.Concat(trusted, []*federation.Document{locked.Document})
	if trusted, err = from.substituteBackupDocument(ctx, trusted, locked.Document); err != nil {
		return report, err
	}

	start := importer{Backup: from, dir: storeDir, region: locked.Identity.Region, trusted: trusted}
	if err := start.importIfNeeded(ctx); err != nil {
		return report, err
	}

	// Only the first audit has entries to execute.
	for _, doc := range trusted {
		if err := withStore(osEnv{}, storeDir, func(st store.Store) (err error) {
			cfg := audit.Config{Source: from.Source, Store: st, Document: doc, Progress: from.Progress}
			if report.Report, err = audit.Run(ctx, cfg); err != nil {
				return err
			}
			report.First, err = ledger.View{Reader: st}.First()
			return err
		}); err != nil {
			return report, err
		}
	}

	if report.Region != locked.Identity.Region {
		return report, fmt.Errorf("restore: the backup is from region %q, but %s belongs to a node in region %q: "+
			"use an empty directory, and a key of region %[1]q", report.Region, dir, locked.Identity.Region)
	}

	if err := saveSnapshotOf(ctx, storeDir, report.Region, snapshotsOf(locked, datadir.DirFollow)); err != nil {
		return report, fmt.Errorf("restore: %w", err)
	}

	// The state gets its final name only now, so that no node starts with a part of it.
	if err := os.Rename(storeDir, locked.Path(datadir.DirFollow)); err != nil {
		return report, fmt.Errorf("restore: %w", err)
	}
	return report, durable.SyncDirs(dir)
}

// substituteBackupDocument replaces own in a list of documents by the backup's, if the mirrors of other regions can
// lead to own.
func (b *Backup) substituteBackupDocument(
	ctx context.Context, trusted []*federation.Document, own *federation.Document,
) ([]*federation.Document, error) {
	if own == nil || len(own.Regions) == 1 {
		return trusted, nil
	}

	last, err := b.Dir.Document(ctx)
	if err != nil || last.Version >= own.Version {
		return trusted, nil //nolint:nilerr // the audit reports a damaged document, or does without it
	}
	if last.Name != own.Name {
		return nil, fmt.Errorf("restore: the backup belongs to federation %q, not to %q", last.Name, own.Name)
	}

	isOwn := func(doc *federation.Document) bool { return doc.Digest() == own.Digest() }
	return append(slices.DeleteFunc(trusted, isOwn), last), nil
}

// withStore calls use with the store in a directory, and makes its changes durable.
func withStore(env Env, dir string, use func(store.Store) error) error {
	st, err := openStore(env, dir)
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	return errors.Join(use(st), st.Sync(), st.Close())
}

func openStore(env Env, dir string) (store.Store, error) {
	return env.OpenStore(dir, pebblestore.Options{
		Series:        fsm.Series(),
		MemTableBytes: pebblestore.BusyMemTableBytes,
		Logger:        slog.New(slog.DiscardHandler),
	})
}
