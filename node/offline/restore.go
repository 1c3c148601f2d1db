package offline

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/node/home"
	"github.com/bizra/bizra/sdk/go/audit"
)

// Restore executes every entry of a backup, and makes the result the state of a new member. The member can then follow
// its region, or the region can continue with it ([OpenRecovery]). If Restore is interrupted, the next call continues.
//
// The document of the home, and each trusted one, must have been in force in the ledger.
func Restore(
	ctx context.Context,
	dir string,
	backup audit.Source,
	progress func(done, total int64),
	trusted ...*federation.Document,
) (report audit.Report, err error) {
	locked, err := home.Lock(dir)
	if err != nil {
		return report, err
	}
	defer func() { err = errors.Join(err, locked.Unlock()) }()

	if locked.Votes() {
		return report, fmt.Errorf("restore: %s is the home of a voter. A voter from a backup could vote twice: "+
			"restore into the home of a new member",
			dir)
	}
	if _, err := os.Stat(locked.Path(home.FolderFollow)); !errors.Is(err, os.ErrNotExist) {
		return report, errors.Join(err, fmt.Errorf("restore: %s has a ledger already: restore into a new home", dir))
	}

	st, err := pebblestore.Open(locked.Path(home.FolderRestoring), pebblestore.Options{
		Series:        fsm.Series(),
		MemTableBytes: pebblestore.BusyMemTableBytes,
		Logger:        slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return report, fmt.Errorf("restore: %w", err)
	}

	// Only the first audit has entries to execute.
	for _, d := range slices.Concat(trusted, []*federation.Document{locked.Document}) {
		report, err = audit.Run(ctx, audit.Config{Source: backup, Store: st, Document: d, Progress: progress})
		if err != nil {
			break
		}
	}

	if err == nil && report.Region != locked.Identity.Region {
		err = fmt.Errorf("restore: the backup is of region %q, and %s is the home of a node of region %q",
			report.Region, dir, locked.Identity.Region)
	}

	if err := errors.Join(err, st.Sync(), st.Close()); err != nil {
		return report, err
	}

	// The state gets its final name only now, so that no node starts with a part of it.
	if err := os.Rename(locked.Path(home.FolderRestoring), locked.Path(home.FolderFollow)); err != nil {
		return report, fmt.Errorf("restore: %w", err)
	}
	return report, durable.SyncDirs(dir)
}
