package region

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/bizra/bizra/internal/durable"
)

// Only the node's user may read the ledger.
const (
	dirMode  = 0o700
	fileMode = 0o600
)

// disk performs the file operations that must survive a crash. Tests set hook to interrupt them at any step.
type disk struct{ hook func(step string) error }

// crashPoint marks a step at which a test can simulate a crash. Without a hook, it returns nil.
func (d *disk) crashPoint(format string, args ...any) error {
	if d.hook == nil {
		return nil
	}
	return d.hook(fmt.Sprintf(format, args...))
}

// writeFile creates or replaces a file atomically and durably.
func (d *disk) writeFile(path string, content []byte) error {
	if err := d.crashPoint("write %s", filepath.Base(path)); err != nil {
		return err
	}
	if err := writeSynced(path+tempSuffix, content); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return d.rename(path+tempSuffix, path)
}

const tempSuffix = ".tmp"

// writeSynced writes a file and syncs it, but not its directory.
func writeSynced(path string, content []byte) (err error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, fileMode) //nolint:gosec // in the node's data directory
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if _, err := f.Write(content); err != nil {
		return err
	}
	return f.Sync()
}

// syncDir makes the entries of a directory durable.
func (d *disk) syncDir(dir string) error {
	if err := d.crashPoint("sync %s", filepath.Base(dir)); err != nil {
		return err
	}
	return durable.SyncDirs(dir)
}

// mkdir creates a directory. It does not sync the parent.
func (d *disk) mkdir(dir string) error {
	if err := d.crashPoint("make %s", filepath.Base(dir)); err != nil {
		return err
	}
	if err := os.Mkdir(dir, dirMode); err != nil {
		return fmt.Errorf("create %s: %w", dir, err)
	}
	return nil
}

// rename renames a file or a directory, and syncs the directories of both names.
func (d *disk) rename(from, to string) error {
	if err := d.crashPoint("rename %s to %s", filepath.Base(from), filepath.Base(to)); err != nil {
		return err
	}
	if err := os.Rename(from, to); err != nil {
		return fmt.Errorf("rename %s to %s: %w", from, to, err)
	}

	// Sync the new name first. A crash in between then leaves both names rather than none.
	if err := d.syncDir(filepath.Dir(to)); err != nil {
		return err
	}
	if filepath.Dir(from) == filepath.Dir(to) {
		return nil
	}
	return d.syncDir(filepath.Dir(from))
}

// remove durably deletes a file or a directory with its content, if it exists.
func (d *disk) remove(path string) error {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := d.crashPoint("remove %s", filepath.Base(path)); err != nil {
		return err
	}
	if err := os.RemoveAll(path); err != nil {
		return fmt.Errorf("remove %s: %w", path, err)
	}
	return d.syncDir(filepath.Dir(path))
}

func exists(path string) (bool, error) {
	_, err := os.Lstat(path)
	switch {
	case err == nil:
		return true, nil
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	default:
		return false, fmt.Errorf("stat %s: %w", path, err)
	}
}
