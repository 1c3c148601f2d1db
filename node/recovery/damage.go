package recovery

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/node/datadir"
)

// openSurvivorStore opens the survivor's state without changing it.
func (r *Recovery) openSurvivorStore() (store.Store, error) {
	options := pebblestore.Options{Series: fsm.Series(), ReadOnly: true, Logger: slog.New(slog.DiscardHandler)}
	return r.cfg.Env.OpenStore(r.stateDir, options)
}

// checkSurvivorStore verifies the survivor's state. If that is damaged, the error satisfies [isStoreDamage].
func (r *Recovery) checkSurvivorStore(ctx context.Context) error {
	st, err := r.openSurvivorStore()
	if err != nil {
		return err
	}

	checking := func(_ string, done, total int64) { r.cfg.Progress("checking", done, total) }
	applied, err := fsm.CheckApplied(ctx, st, r.stateConfig(), checking)
	if err == nil {
		err = r.raft.CheckReplayable(applied)
	}
	return errors.Join(err, st.Close())
}

func isStoreDamage(err error) bool {
	// The data directory has this binary's format, so a store with another one is damaged.
	kinds := []error{pebblestore.ErrFormat, fsm.ErrCorrupt, fsm.ErrDiverged, fs.ErrNotExist, syscall.EIO}
	_, isCorrupt := errors.AsType[*ledger.Corruption](err)
	return isCorrupt || pebblestore.IsDamaged(err) || region.IsDamaged(err) ||
		slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

// keepDamagedFiles keeps the files that the recovery is about to replace because of damage, in a new subdirectory. It
// leaves the attachments to [Recovery.prepareAttachments], because they must stay erasable.
func (r *Recovery) keepDamagedFiles() error {
	var paths []string
	if r.Report.StateDamage != "" || r.Report.Loss != nil || r.Report.UnreadLogEntries > 0 {
		paths = append(paths, r.stateDir)
	}
	if r.Report.Loss != nil {
		paths = append(paths, r.dataDir.Path(datadir.DirRaft))
	}
	if r.Report.LogDamage != "" {
		paths = append(paths, region.PointerPath(r.dataDir.Dir)) // the Raft store keeps its own files
	}
	for _, name := range r.Report.Replaced {
		paths = append(paths, r.dataDir.Path(name))
	}
	if len(paths) == 0 && r.Report.AttachmentDamage == "" {
		return nil
	}

	kept, err := os.MkdirTemp(r.dataDir.Dir, region.KeptPrefix+r.cfg.Env.Wall().UTC().Format("20060102-"))
	for _, path := range paths {
		if err == nil {
			err = keepTree(path, filepath.Join(kept, filepath.Base(path)))
		}
	}
	if err != nil {
		return fmt.Errorf("keep a copy of the damaged files: %w", err)
	}

	r.Report.DamagedFiles = kept
	return durable.SyncDirs(kept, r.dataDir.Dir)
}

// reportKeptFiles reports the texts that repairs have kept. It removes this one's subdirectory if that is empty.
func (r *Recovery) reportKeptFiles() {
	if os.Remove(r.Report.DamagedFiles) == nil {
		r.Report.DamagedFiles = ""
	}
	r.Report.KeptTexts = region.FindKeptTexts(r.dataDir.Dir)
}

// keepTree durably copies a file or a directory, if it exists. It uses hard links, which need no space and work with
// bad sectors, except for the files that a voter overwrites.
func keepTree(from, to string) error {
	return filepath.WalkDir(from, func(path string, file fs.DirEntry, err error) error {
		relative := strings.TrimPrefix(path, from)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil
		case err != nil:
			return err
		case file.IsDir():
			return durable.MkdirAll(to+relative, 0o700)
		}

		isOverwritten := filepath.Base(from) == datadir.DirRaft
		if !isOverwritten || vfs.Copy(vfs.Default, path, to+relative) != nil {
			err = errors.Join(durable.RemoveIfExists(to+relative), vfs.LinkOrCopy(vfs.Default, path, to+relative))
		}
		return errors.Join(err, durable.SyncDirs(filepath.Dir(to+relative)))
	})
}
