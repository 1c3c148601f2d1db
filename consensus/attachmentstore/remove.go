package attachmentstore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/bizra/bizra/internal/durable"
)

// tombstoneSuffix ends the name of a file that is being removed. Such a file is zeroed, because no later erasure can
// reach its bytes. It is renamed first, so that a crash in between does not leave something that looks like damage.
const tombstoneSuffix = ".removed"

func (s *Store) tombstonePath(number uint32) string {
	return filepath.Join(s.dir, fmt.Sprintf("%08d%s", number, tombstoneSuffix))
}

// removeSegment zeroes and deletes a segment that is not the active one.
func (s *Store) removeSegment(seg *segment) error {
	s.mu.Lock()
	err := os.Rename(s.path(seg), s.tombstonePath(seg.number))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.mu.Unlock()
		return err
	}
	s.segments = slices.DeleteFunc(s.segments, func(other *segment) bool { return other == seg })
	s.isManifestStale = true // a file that was missing leaves no tombstone
	s.publishDamage()
	s.mu.Unlock()

	s.index.dropSegment(seg)
	return s.removeTombstones()
}

// removeTombstones completes the removal of segments, including those that a crash or a failure has interrupted.
func (s *Store) removeTombstones() error {
	files, err := readDir(s.dir)
	if err != nil {
		return err
	}

	for _, file := range files {
		if !strings.HasSuffix(file.Name(), tombstoneSuffix) {
			continue
		}

		// This comes before the manifest, because it frees the space for that on a full disk.
		path := filepath.Join(s.dir, file.Name())
		if err := zeroTombstone(path); err != nil {
			return err
		}

		// While the manifest lists the segment, only its tombstone shows that it is not lost.
		s.mu.Lock()
		err := s.writeManifest()
		s.mu.Unlock()
		if err != nil {
			return err
		}

		if err := os.Remove(path); err != nil {
			return err
		}
	}
	return nil
}

// zeroTombstone makes the name of a tombstone durable, and then overwrites and truncates it.
func zeroTombstone(path string) error {
	if err := durable.SyncDirs(filepath.Dir(path)); err != nil {
		return err
	}

	// Another hard link, as some backup tools make them, must keep its content.
	if info, err := os.Stat(path); err != nil || hasOtherLinks(info) {
		return err
	}

	file, err := os.OpenFile(path, os.O_WRONLY, fileMode) //nolint:gosec // in the node's data directory
	if err != nil {
		return err
	}
	return errors.Join(zeroAndTruncate(file, 0), file.Close())
}

// zeroAndTruncate durably shortens a file. It overwrites the rest first, because no later erasure can reach it.
func zeroAndTruncate(file *os.File, size int64) error {
	// A file system that needs free space to overwrite does not write in place, so zeroing is pointless there.
	if err := zeroFrom(file, size); err != nil && !errors.Is(err, syscall.ENOSPC) {
		return err
	}
	return errors.Join(file.Truncate(size), file.Sync())
}

// zeroFrom durably overwrites a file with zeros, from an offset to its end.
func zeroFrom(file *os.File, offset int64) error {
	info, err := file.Stat()
	if err != nil {
		return err
	}
	return errors.Join(zeroRange(file, offset, info.Size()), file.Sync())
}

// zeroRange overwrites the bytes [from, to) of a file with zeros. It does not sync.
func zeroRange(file *os.File, from, to int64) error {
	_, err := file.WriteAt(make([]byte, max(0, to-from)), from)
	return err
}
