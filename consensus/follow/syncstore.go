package follow

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/internal/durable"
)

// ErrSynced is returned by [Follower.Run] when state sync has built a verified store beside the replica's. The caller
// closes the replica, calls [StateSync.Swap], and opens the replica again.
var ErrSynced = errors.New("state sync has a newer state for this replica")

// Folders in [StateSync.workDir].
const (
	dirParts     = "parts"     // the snapshot's file, as far as each peer has sent it
	dirImporting = "importing" // the new store
	dirReplaced  = "replaced"  // an abandoned new store, until it is removed
)

// StateSync says where and how a replica starts from a snapshot. One goroutine at a time may use it.
type StateSync struct {
	Dir         string // of the replica's store
	OpenStore   func(dir string) (store.Store, error)
	RemoveStore func(dir string) error // only for a new store that was never used
	// SetAside moves the replica's closed store away. State sync acts on the word of peers, so it never deletes it.
	SetAside  func(dir string) error
	Machine   func() fsm.Config
	FreeBytes func() (int64, error) // on the disk of Dir
	// KeepAll says that the node deletes no entries. It uses a snapshot only if no peer has the entries.
	KeepAll bool
	Logger  *slog.Logger

	isClean bool // workDir does not exist
}

func syncDirOf(storeDir string) string { return storeDir + ".sync" }

func (s *StateSync) workDir() string           { return syncDirOf(s.Dir) }
func (s *StateSync) path(subdir string) string { return filepath.Join(s.workDir(), subdir) }

// Swap puts the new store in the place of the closed replica's, after [ErrSynced]. If the node stops between the two
// renames, it starts with an empty replica, whose state sync finds the new store complete.
func (s *StateSync) Swap() error {
	if err := s.SetAside(s.Dir); err != nil {
		return err
	}
	if err := renameDir(s.path(dirImporting), s.Dir); err != nil {
		return err
	}
	return s.Abandon()
}

// finishSwap removes what is left if the node was stopped at the end of [StateSync.Swap] or [StateSync.Abandon]. That
// may be large, so this must not wait for the next entry. It does nothing if s is nil, or if state sync can resume.
func (s *StateSync) finishSwap() error {
	if s == nil || s.hasDir(dirImporting) || s.hasDir(dirParts) {
		return nil
	}
	return s.Abandon()
}

// Abandon removes what an unfinished state sync has fetched. It does nothing if s is nil.
func (s *StateSync) Abandon() error {
	if s == nil || s.isClean {
		return nil
	}

	for _, subdir := range []string{dirImporting, dirReplaced} {
		if err := s.removeDir(subdir); err != nil {
			return err
		}
	}

	err := os.RemoveAll(s.workDir())
	s.isClean = err == nil
	return err
}

// removeDir removes a store. It renames the store first, so that a crash leaves no half of it under a name that counts.
func (s *StateSync) removeDir(subdir string) error {
	if !s.hasDir(subdir) {
		return nil
	}

	if subdir != dirReplaced {
		if err := s.removeDir(dirReplaced); err != nil {
			return err
		}
		if err := renameDir(s.path(subdir), s.path(dirReplaced)); err != nil {
			return err
		}
	}
	return s.RemoveStore(s.path(dirReplaced))
}

func (s *StateSync) hasDir(subdir string) bool {
	_, err := os.Stat(s.path(subdir))
	return !errors.Is(err, fs.ErrNotExist)
}

func renameDir(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return fmt.Errorf("state sync: %w", err)
	}
	return durable.SyncDirs(filepath.Dir(to), filepath.Dir(from))
}

// checkReplacement returns [ErrSynced] if the imported store may replace a replica that has size entries and is bound
// to these checkpoints.
func (s *StateSync) checkReplacement(size int64, bounds syncBounds) error {
	st, err := s.OpenStore(s.path(dirImporting))
	if err != nil {
		return StoreError(err)
	}
	imported, err := OpenMirror(st, s.Machine())
	if err != nil {
		return err
	}

	isLonger := imported.Size() > size
	err = fsm.WithView(imported, bounds.check)
	if err := errors.Join(err, imported.Close()); err != nil {
		return err
	}
	if !isLonger {
		return errOutdated
	}
	return ErrSynced
}
