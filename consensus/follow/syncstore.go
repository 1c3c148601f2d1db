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

// ErrSynced is returned by [Follower.Run] when state sync has built a verified store next to the replica's. The caller
// must close the replica, call [StateSync.Swap], and reopen the replica.
var ErrSynced = errors.New("state sync has a newer state for this replica")

// Subdirectories of [StateSync.workDir].
const (
	dirParts     = "parts"     // the partial snapshot download from each peer
	dirImporting = "importing" // the new store
	dirReplaced  = "replaced"  // an abandoned new store, until it is removed
)

// StateSync configures state sync for one replica, and manages its work directory. Only one goroutine at a time may use
// it.
type StateSync struct {
	Dir         string // of the replica's store
	OpenStore   func(dir string) (store.Store, error)
	RemoveStore func(dir string) error // only for a new store that was never used
	// SetAside moves the replica's closed store away. State sync never deletes that store, because it acts on claims of
	// peers that it cannot verify.
	SetAside  func(dir string) error
	Machine   func() fsm.Config
	FreeBytes func() (int64, error) // on the disk of Dir
	// KeepAll says that the node deletes no entries. It uses a snapshot only if no peer has the entries.
	KeepAll bool
	Logger  *slog.Logger

	isWorkDirRemoved bool // workDir is known not to exist
}

// syncDirOf returns the directory in which state sync builds the replacement for the store in storeDir.
func syncDirOf(storeDir string) string { return storeDir + ".sync" }

func (s *StateSync) workDir() string           { return syncDirOf(s.Dir) }
func (s *StateSync) path(subdir string) string { return filepath.Join(s.workDir(), subdir) }

// Swap sets the closed replica's store aside, and moves the store that state sync has built from a snapshot into its
// place. Call it after [ErrSynced]. If the node crashes between the two renames, it starts with an empty replica, whose
// state sync finds the new store complete.
func (s *StateSync) Swap() error {
	if err := s.SetAside(s.Dir); err != nil {
		return err
	}
	if err := renameDir(s.path(dirImporting), s.Dir); err != nil {
		return err
	}
	return s.Abandon() // removes the rest of the work directory
}

// finishSwap removes the files that remain if a crash interrupted the end of a snapshot import: [StateSync.Swap] or
// [StateSync.Abandon]. It runs when the follower starts, because they may be large, and the regular cleanup waits for
// the next checkpoint. It does nothing if s is nil, or if there is an import to resume.
func (s *StateSync) finishSwap() error {
	if s == nil || s.hasDir(dirImporting) || s.hasDir(dirParts) {
		return nil
	}
	return s.Abandon()
}

// Abandon removes the work directory, with all that an unfinished snapshot import has fetched. It does nothing if s is
// nil.
func (s *StateSync) Abandon() error {
	if s == nil || s.isWorkDirRemoved {
		return nil
	}

	for _, subdir := range []string{dirImporting, dirReplaced} {
		if err := s.removeDir(subdir); err != nil {
			return err
		}
	}

	err := os.RemoveAll(s.workDir())
	s.isWorkDirRemoved = err == nil
	return err
}

// removeDir removes the store in a subdirectory of the work directory, if it exists.
func (s *StateSync) removeDir(subdir string) error {
	if !s.hasDir(subdir) {
		return nil
	}

	// Move the store to dirReplaced, which serves as a trash directory, so that a crash cannot leave half of it under a
	// name that a later attempt would resume.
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

// hasDir reports whether a subdirectory of the work directory may exist. It also returns true if that cannot be
// determined.
func (s *StateSync) hasDir(subdir string) bool {
	_, err := os.Stat(s.path(subdir))
	return !errors.Is(err, fs.ErrNotExist)
}

// renameDir renames a directory durably, by syncing both parent directories.
func renameDir(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return fmt.Errorf("state sync: %w", err)
	}
	return durable.SyncDirs(filepath.Dir(to), filepath.Dir(from))
}

// checkReplacement checks whether the store that was built from a snapshot may replace a replica that has size entries:
// it must be longer, and extend the cosigned and certified prefixes in bounds. It returns [ErrSynced] if so, and never
// nil.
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
