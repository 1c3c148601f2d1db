package pebblestore

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"

	"github.com/bizra/bizra/fsm/store"
)

const (
	formatFileName     = "BIZRA-STORE"
	formatTempFileName = "BIZRA-STORE.tmp"
	lockFileName       = "LOCK"
	formatBytesMax     = 8 << 10 // enough for 255 series
)

// ErrFormat is returned by Open if the directory has another format version, or contains something other than a store.
var ErrFormat = errors.New("this version of bizra cannot open the store")

// formatText returns the content of the file that identifies a directory as a store: the format version, and the
// append-only series that are kept in files outside Pebble.
func formatText(series []store.Series) string {
	text := "bizra-store 1\n"
	for _, s := range series {
		text += fmt.Sprintf("series %02x %d\n", s.Prefix, s.ValueBytes)
	}
	return text
}

// checkOrInitFormat checks the format file in dir, or writes one if dir is empty. It returns [ErrFormat] if dir has
// another format, or has other files but no format file. The caller must hold the directory's file lock.
func checkOrInitFormat(fs vfs.FS, dir string, series []store.Series) error {
	names, err := fs.List(dir)
	if err != nil {
		return fmt.Errorf("listing: %w", err)
	}

	foreignName := ""
	for _, name := range names {
		switch name {
		case formatFileName:
			return checkFormatFile(fs, fs.PathJoin(dir, formatFileName), series)
		case formatTempFileName, lockFileName:
			// The lock is ours, and a crash while the store was being created can leave the temporary file.
		default:
			foreignName = name
		}
	}

	if foreignName != "" {
		return fmt.Errorf(
			"%w: the directory has no %s file but contains other files, such as %s; "+
				"specify an empty directory or an existing store",
			ErrFormat, formatFileName, foreignName)
	}
	return writeFormatFile(fs, dir, series)
}

// checkFormatFile returns [ErrFormat] unless the file at path has this binary's format version and lists the given
// append-only series.
func checkFormatFile(fs vfs.FS, path string, series []store.Series) error {
	f, err := fs.Open(path)
	if err != nil {
		return fmt.Errorf("reading the format: %w", err)
	}

	b, err := io.ReadAll(io.LimitReader(f, formatBytesMax))
	if err := errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("reading the format: %w", err)
	}
	if want := formatText(series); string(b) != want {
		return fmt.Errorf("%w: got format %.200q, want %q; run the version of bizra that wrote it",
			ErrFormat, strings.TrimSpace(string(b)), strings.TrimSpace(want))
	}
	return nil
}

// writeFormatFile atomically writes the file that identifies dir as a store, with its format version and its
// append-only series.
func writeFormatFile(fs vfs.FS, dir string, series []store.Series) error {
	temp := fs.PathJoin(dir, formatTempFileName)
	f, err := fs.Create(temp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return fmt.Errorf("writing the format: %w", err)
	}

	_, err = f.Write([]byte(formatText(series)))
	if err == nil {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("writing the format: %w", err)
	}
	if err := fs.Rename(temp, fs.PathJoin(dir, formatFileName)); err != nil {
		return fmt.Errorf("writing the format: %w", err)
	}
	return syncDir(fs, dir)
}

// syncDir fsyncs a directory, which makes the creation, renaming and removal of its files durable.
func syncDir(fs vfs.FS, dir string) error {
	d, err := fs.OpenDir(dir)
	if err != nil {
		return fmt.Errorf("syncing directory %s: %w", dir, err)
	}
	if err := errors.Join(d.Sync(), d.Close()); err != nil {
		return fmt.Errorf("syncing directory %s: %w", dir, err)
	}
	return nil
}

// makeDir creates dir and its missing parents, and syncs the parent of each new directory.
func makeDir(fs vfs.FS, dir string) error {
	if _, err := fs.Stat(dir); err == nil {
		return nil
	} else if !errors.Is(err, os.ErrNotExist) {
		return err
	}

	parent := fs.PathDir(dir)
	if parent != dir {
		if err := makeDir(fs, parent); err != nil {
			return err
		}
	}

	if err := fs.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return syncDir(fs, parent)
}

// lockDir takes the directory's file lock. It returns [ErrLocked] if another store holds it.
func lockDir(fs vfs.FS, dir string) (*pebble.Lock, error) {
	lock, err := pebble.LockDirectory(dir, fs)
	if err == nil {
		return lock, nil
	}

	// A path error means that the lock file cannot be written. Any other error means that the directory is locked.
	var pathErr *os.PathError
	if errors.As(err, &pathErr) {
		return nil, fmt.Errorf("locking: %w", err)
	}
	return nil, fmt.Errorf("%w by this or another bizra process (%w)", ErrLocked, err)
}

// syncManifests fsyncs Pebble's manifests, which makes the state that Pebble is about to open durable. A killed process
// may have recorded the truncation of old records without syncing it. The store is about to delete the files of those
// records, so a later power failure must not undo the truncation.
func syncManifests(fs vfs.FS, dir string) error {
	names, err := fs.List(dir)
	if err != nil {
		return fmt.Errorf("listing: %w", err)
	}

	for _, name := range names {
		if !strings.HasPrefix(name, "MANIFEST-") {
			continue
		}

		f, err := fs.OpenReadWrite(fs.PathJoin(dir, name), vfs.WriteCategoryUnspecified)
		if err == nil {
			err = errors.Join(f.Sync(), f.Close())
		}
		if err != nil {
			return fmt.Errorf("syncing %s: %w", name, err)
		}
	}
	return nil
}

// hasLaterPebbleFormat reports whether a later Pebble has written the store in dir. Pebble has no error value for that.
func hasLaterPebbleFormat(files vfs.FS, dir string) bool {
	marker, err1 := atomicfs.ReadMarker(files, dir, "format-version")
	version, err2 := strconv.ParseUint(marker, 10, 64)
	return errors.Join(err1, err2) == nil && version > uint64(pebble.FormatNewest)
}
