package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/node/datadir"
)

// filesIn lists a directory without lost+found, which an empty file system has.
func filesIn(dir string) ([]fs.DirEntry, error) {
	files, err := os.ReadDir(dir)
	return slices.DeleteFunc(files, func(f fs.DirEntry) bool { return f.Name() == "lost+found" }), err
}

// IsEmptyDir reports whether a directory is missing or empty.
func IsEmptyDir(dir string) bool {
	files, err := filesIn(dir)
	empty := err == nil && len(files) == 0
	return errors.Is(err, fs.ErrNotExist) || empty
}

// DirName returns the name of a directory, also of ".".
func DirName(dir string) string {
	if absolute, err := filepath.Abs(dir); err == nil {
		dir = absolute
	}
	return filepath.Base(dir)
}

// fillNewDir creates a directory, or takes an empty one, and calls fill. If that fails, it removes what was created.
func fillNewDir(dir string, fill func() error) error {
	parent := filepath.Dir(filepath.Clean(dir))
	if err := durable.MkdirAll(parent, 0o755); err != nil { // the umask decides; the directory itself is private
		return fmt.Errorf("create parent directory of %s: %w", dir, err)
	}

	err := os.Mkdir(dir, dirMode)
	if errors.Is(err, fs.ErrExist) {
		return fillEmptyDir(dir, fill)
	}
	if err != nil {
		return fmt.Errorf("create %s: %w", dir, err)
	}
	if err := fill(); err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	return durable.SyncDirs(dir, parent)
}

func fillEmptyDir(dir string, fill func() error) error {
	if !IsEmptyDir(dir) {
		return fmt.Errorf("%s already exists: specify a new or empty directory, because keys are never overwritten",
			dir)
	}
	if err := datadir.CheckOwner(dir); err != nil {
		return err
	}

	// This fails for a volume that belongs to root. The keys are private anyway.
	_ = os.Chmod(dir, dirMode) //nolint:gosec // it is a directory

	// Of two commands, only one may fill the directory. The other would delete its keys below.
	claim := filepath.Join(dir, ".filling")
	if err := durable.Create(claim, nil, fileMode); err != nil {
		return err
	}
	if files, err := filesIn(dir); err != nil || len(files) != 1 {
		return errors.Join(fmt.Errorf("%s is no longer empty", dir), err, os.Remove(claim))
	}

	err := fill()
	if err == nil {
		return errors.Join(os.Remove(claim), durable.SyncDirs(dir))
	}

	files, _ := filesIn(dir)
	for _, f := range files {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, f.Name())))
	}
	return err
}
