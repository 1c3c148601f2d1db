// Package durable writes small files atomically: after a machine crash, a file has either its old or its new contents.
// It also provides interprocess file locks, which are released when the process exits.
package durable

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// Create writes a new file. If the file exists, the error is fs.ErrExist. If writing fails, it removes the file.
func Create(path string, content []byte, mode fs.FileMode) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode) //nolint:gosec // the caller names the file
	if err != nil {
		return fmt.Errorf("create file: %w", err)
	}
	if err := errors.Join(write(f, content, true), SyncDirs(filepath.Dir(path))); err != nil {
		return errors.Join(fmt.Errorf("write %s: %w", path, err), os.Remove(path))
	}
	return nil
}

// Replace writes a file that only its owner can read, and replaces an existing one. It first writes path with ".new" at
// the end, so only one caller at a time may replace a file.
func Replace(path string, content []byte) error {
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600) //nolint:gosec // the caller names the file
	if err != nil {
		return fmt.Errorf("replace %s: %w", path, err)
	}
	if err := rename(f.Name(), path, write(f, content, true)); err != nil {
		return err
	}
	return SyncDirs(filepath.Dir(path))
}

// TemporaryPrefix begins the names of the temporary files of [Swap]. A process that is killed leaves such a file
// behind.
const TemporaryPrefix = ".new-"

// Swap is [Replace] for a file that several processes may replace at the same time. Without sync, the change survives a
// crash of the process, but a crash of the machine may leave the file incomplete.
func Swap(path string, content []byte, mode fs.FileMode, sync bool) error {
	f, err := os.CreateTemp(filepath.Dir(path), TemporaryPrefix+"*")
	if err != nil {
		return fmt.Errorf("replace %s: %w", path, err)
	}
	if err := rename(f.Name(), path, errors.Join(f.Chmod(mode), write(f, content, sync))); err != nil || !sync {
		return err
	}
	return SyncDirs(filepath.Dir(path))
}

// rename gives a temporary file its final name. If writing it failed with err, rename deletes it instead.
func rename(temporary, path string, err error) error {
	if err == nil {
		err = os.Rename(temporary, path)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("replace %s: %w", path, err), os.Remove(temporary))
	}
	return nil
}

// RemoveIfExists deletes a file. It does not sync the directory.
func RemoveIfExists(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// write writes and closes a file.
func write(f *os.File, content []byte, sync bool) error {
	_, err := f.Write(content)
	if err == nil && sync {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// MkdirAll is [os.MkdirAll], and makes the name of each directory that it creates durable. Otherwise a crash could lose
// a new directory with all the synced files in it.
func MkdirAll(dir string, mode fs.FileMode) error {
	var parents []string
	for path := filepath.Clean(dir); path != filepath.Dir(path); path = filepath.Dir(path) {
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		parents = append(parents, filepath.Dir(path))
	}

	if err := os.MkdirAll(dir, mode); err != nil {
		return err
	}
	return SyncDirs(parents...)
}

// SyncDirs makes the names in directories durable.
func SyncDirs(dirs ...string) error {
	for _, dir := range dirs {
		d, err := os.Open(dir) //nolint:gosec // the caller names the directory
		if err == nil {
			err = errors.Join(d.Sync(), d.Close())
		}
		if err != nil {
			return fmt.Errorf("sync directory %s: %w", dir, err)
		}
	}
	return nil
}
