package attachmentstore

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/bizra/bizra/protocol/entry"
)

// copyPrefix is the prefix of the attachment files in a copy of the state. A voter that receives a Raft snapshot
// therefore also receives the attachments.
const copyPrefix = "attachments-"

// LinkTo adds the store's segment files to the copy of the state in dir, which is sent as a Raft snapshot. It uses hard
// links, so erasing an attachment also erases it in the copy.
func (s *Store) LinkTo(dir string) error {
	s.pruneMu.RLock()
	defer s.pruneMu.RUnlock()
	s.mu.Lock()
	defer s.mu.Unlock()

	// A hard link would also show later appends, so link only sealed segments.
	if err := s.sealActiveSegment(); err != nil {
		return fmt.Errorf("copy attachments: %w", err)
	}

	for _, seg := range s.segments {
		if err := os.Link(s.path(seg), filepath.Join(dir, copyPrefix+seg.name())); err != nil {
			return fmt.Errorf("copy attachments: %w", err)
		}
	}

	return nil
}

// listCopiedFiles returns the paths of the attachment files in a copy of the state.
func listCopiedFiles(dir string) (paths []string, err error) {
	files, err := readDir(dir)
	for _, f := range files {
		if strings.HasPrefix(f.Name(), copyPrefix) {
			paths = append(paths, filepath.Join(dir, f.Name()))
		}
	}
	return paths, err
}

// MoveFrom moves the attachments that came with a Raft snapshot, whose files are in dir, into this store, except those
// that the store already has and those that were erased. Call [Store.Forbid] first, to tell the store which those are.
// After a crash, the next call moves the remaining attachments.
func (s *Store) MoveFrom(dir string) error {
	paths, err := listCopiedFiles(dir)
	if err != nil {
		return fmt.Errorf("import attachments: %w", err)
	}

	for _, path := range paths {
		err := s.addFile(path)
		if err == nil {
			err = discardFile(s.dir, path)
		}
		if err != nil {
			return fmt.Errorf("import attachments: %w", err)
		}
	}

	return nil
}

// addFile imports the records in a file, as [Store.Add] does.
func (s *Store) addFile(path string) error {
	b, err := os.ReadFile(path) //nolint:gosec // the caller names the directory
	if err != nil {
		return err
	}
	return s.Add(b)
}

// CopyBefore imports the attachments of the ledger entries before index from the store in another directory, such as a
// backup. Like [Store.Add], it skips duplicates and erased ones. It does not change that store.
func (s *Store) CopyBefore(dir string, index int64) error {
	names, err := Files(dir)
	for _, name := range names {
		var b, block []byte
		if b, err = os.ReadFile(filepath.Join(dir, name)); err != nil { //nolint:gosec // the caller names the directory
			break
		}

		forEachRecord(b, func(offset int, rec *parsedRecord) {
			if rec.entry < index {
				block = append(block, b[offset:offset+rec.size]...)
			}
		})

		if err = s.Add(block); err != nil {
			break
		}
	}

	if err != nil {
		return fmt.Errorf("copy attachments from %s: %w", dir, err)
	}
	return nil
}

// Files returns the names of the segment files of the store in dir.
func Files(dir string) (names []string, err error) {
	files, err := readDir(dir)
	for _, f := range files {
		if _, isSegment := parseSegmentName(f.Name()); isSegment {
			names = append(names, f.Name())
		}
	}
	return names, err
}

// InspectedRecord is a record that [Inspect] has found.
type InspectedRecord struct {
	Entry  int64
	Sum    [sha256.Size]byte
	Intact bool // the attachment is neither overwritten nor damaged
	Erased bool // one of the erasures covers it
}

// Inspect returns a function that lists the records in a segment file, up to the first one with a damaged header, and
// says whether one of the ledger's erasures covers each. It changes nothing, and serves to check backups.
func Inspect(erasures []entry.Erasure) func(path string) ([]InspectedRecord, error) {
	erased := newErasureSet(erasures)
	return func(path string) (found []InspectedRecord, err error) {
		b, err := os.ReadFile(path) //nolint:gosec // the caller names the file
		forEachRecord(b, func(_ int, rec *parsedRecord) {
			found = append(found, InspectedRecord{
				Entry: rec.entry, Sum: rec.digest, Intact: rec.isIntact(), Erased: erased.covers(rec),
			})
		})
		return found, err
	}
}

// Add durably appends a block of encoded records, except those that the store already has and those that were erased.
func (s *Store) Add(block []byte) error {
	missing, err := s.Missing(block)
	if err != nil {
		return err
	}

	_, err = s.Append(missing)
	return err
}

// Discard removes the attachment files from a copy of the state that is no longer needed. The copy may have been made
// here or received. storeDir is the directory of this node's own store.
func Discard(storeDir, copyDir string) error {
	paths, err := listCopiedFiles(copyDir)
	for _, path := range paths {
		err = errors.Join(err, discardFile(storeDir, path))
	}
	return err
}

// discardFile removes an attachment file from a copy of the state, after overwriting it if it was received from another
// voter. storeDir is the directory of this node's own store.
func discardFile(storeDir, path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY, fileMode) //nolint:gosec // in the node's data directory
	if err != nil {
		return err
	}

	info, err := f.Stat()
	isLinked := true
	if err == nil {
		isLinked, err = isLinkedFrom(storeDir, info)
	}

	// A file system keeps the bytes of a removed file until it reuses the space, so zero them. But a copy that was made
	// here is a hard link, and zeroing it would destroy the store's own attachments.
	if !isLinked {
		_, err = f.WriteAt(make([]byte, info.Size()), 0)
	}
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Remove(path)
}

// isLinkedFrom reports whether the store in dir has a hard link to file. If it cannot tell, it returns true, so that no
// attachment of the store is overwritten.
func isLinkedFrom(dir string, file fs.FileInfo) (bool, error) {
	files, err := readDir(dir)
	if err != nil {
		return true, err
	}

	for _, f := range files {
		info, err := f.Info()
		if err != nil || os.SameFile(info, file) {
			return true, nil //nolint:nilerr // the file was renamed meanwhile
		}
	}
	return false, nil
}
