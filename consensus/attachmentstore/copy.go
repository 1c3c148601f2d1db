package attachmentstore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

const (
	// copyPrefix is the prefix of the attachment files in a copy of the state. A voter that receives a Raft snapshot
	// therefore also receives the attachments.
	copyPrefix = "attachments-"
	// omittedSuffix ends the name of the empty file that a copy has in place of a damaged segment.
	omittedSuffix = ".damaged"
)

// LinkTo adds the store's segment files to the copy of the state in dir, which is sent as a Raft snapshot. It uses hard
// links, so erasing an attachment also erases it in the copy. Read them with [Store.OpenCopied]. Segments that are
// known to be damaged are omitted, in a way that [CheckReceived] notices.
func (s *Store) LinkTo(dir string) error {
	s.pruneMu.RLock()
	defer s.pruneMu.RUnlock()
	s.mu.Lock()
	defer s.mu.Unlock()

	// A hard link would also show later appends, so link only finalized segments.
	if err := s.finalizeActiveSegment(); err != nil {
		return fmt.Errorf("copy attachments: %w", err)
	}

	for _, seg := range s.segments {
		if err := s.linkSegment(seg, filepath.Join(dir, copyPrefix+seg.name())); err != nil {
			return fmt.Errorf("copy attachments: %w", err)
		}
	}

	return nil
}

// linkSegment links a segment's file to a path, or records there that it is omitted. The caller must hold mu.
func (s *Store) linkSegment(seg *segment, path string) error {
	info, err := os.Stat(s.path(seg))
	if errors.Is(err, fs.ErrNotExist) || (err == nil && info.Size() != seg.size) {
		s.setDamage(seg, newDamageError(s.dir, seg.name()))
	}

	if seg.damage != nil {
		return os.WriteFile(path+omittedSuffix, nil, fileMode)
	}
	return os.Link(s.path(seg), path)
}

// OpenCopied opens a file in a copy of the state that is being sent. If [Store.LinkTo] has added the file, it returns
// only verified content, or [ErrDamaged]. The receiver cannot verify it alone, because attachments may have been erased
// after the state was copied.
func (s *Store) OpenCopied(path string) (io.ReadCloser, error) {
	name, isAttachments := strings.CutPrefix(filepath.Base(path), copyPrefix)
	copied, isSegment := parseSegmentName(name)
	if !isAttachments || !isSegment {
		return os.Open(path) //nolint:gosec // in the node's data directory
	}

	// The link keeps the segment from being pruned.
	s.mu.Lock()
	seg := s.findSegment(copied.number)
	s.mu.Unlock()
	if seg == nil {
		return nil, fmt.Errorf("copy attachments: %s is not in the store", name)
	}

	content := make([]byte, 0, seg.size)
	err := s.scanSegment(seg, func(_ int64, rec *parsedRecord) (isDamaged bool) {
		if s.isErased(rec) {
			clear(rec.body) // the erasure may be half done, or the file an older copy
		}
		content = append(content, rec.encoded...)
		return s.isWrong(0, rec)
	})
	if err != nil {
		return nil, err
	}
	return io.NopCloser(bytes.NewReader(content)), nil
}

// CheckReceived returns an error if the sender of the snapshot in dir has omitted damaged attachments that this voter
// lacks. entries is the size of this voter's ledger, whose attachments it must have stored durably.
func CheckReceived(dir string, entries int64) error {
	paths, err := listCopiedFiles(dir)
	for _, path := range paths {
		name, isOmitted := strings.CutSuffix(strings.TrimPrefix(filepath.Base(path), copyPrefix), omittedSuffix)
		if seg, _ := parseSegmentName(name); isOmitted && seg.last >= entries {
			return fmt.Errorf("the sender's attachments of entries %d to %d are damaged, and this voter needs them: "+
				"run `bizra status` on the sender", seg.first, seg.last)
		}
	}
	return err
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
// After a crash, the next call moves the remaining attachments. It returns [ErrDamaged] if a file has changed since it
// was received.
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

// addFile imports the records in a file of a received snapshot, as [Store.Add] does.
func (s *Store) addFile(path string) error {
	if strings.HasSuffix(path, tombstoneSuffix) {
		return nil // imported before a crash
	}

	b, err := os.ReadFile(path) //nolint:gosec // the caller names the directory
	if err != nil {
		return err
	}

	isDamaged := false
	end := forEachRecord(b, func(_ int, rec *parsedRecord) {
		isDamaged = isDamaged || (!rec.isZeroed() && !rec.isIntact())
	})
	if isDamaged || end < len(b) {
		return newDamageError(filepath.Split(path))
	}
	return s.Add(b)
}

// CopyBefore imports the attachments of the ledger entries before index from the store in another directory, such as a
// backup. Like [Store.Add], it skips duplicates and erased ones. It does not change that store. isSigned is needed only
// to find the intact records in a damaged file.
func (s *Store) CopyBefore(dir string, index int64, isSigned SignedFunc) error {
	names, err := Files(dir)
	for _, name := range names {
		if err = s.copyFileBefore(filepath.Join(dir, name), index, isSigned); err != nil {
			break
		}
	}

	if err != nil {
		return fmt.Errorf("copy attachments from %s: %w", dir, err)
	}
	return nil
}

// copyFileBefore implements [Store.CopyBefore] for one segment file.
func (s *Store) copyFileBefore(path string, index int64, isSigned SignedFunc) error {
	content, err := os.ReadFile(path) //nolint:gosec // the caller names the directory
	if err != nil {
		return err
	}

	var block []byte
	collect := func(_ int, rec *parsedRecord) {
		if rec.entry < index {
			block = append(block, rec.encoded...)
		}
	}

	end := forEachRecord(content, collect)
	behindDamage, err := salvageRecords(content[end:], isSigned)
	if err != nil {
		return err
	}
	forEachRecord(behindDamage, collect)

	return s.Add(block)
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
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	isLinked, err := isLinkedFrom(storeDir, info)
	if err != nil {
		return err
	}

	// A file system keeps the bytes of a removed file until it reuses the space, so zero them. But a copy that was made
	// here is a hard link, and zeroing it would destroy the store's own attachments.
	if isLinked {
		return os.Remove(path)
	}

	tombstone := strings.TrimSuffix(path, tombstoneSuffix) + tombstoneSuffix
	if err := os.Rename(path, tombstone); err != nil {
		return err
	}
	if err := zeroTombstone(tombstone); err != nil {
		return err
	}
	return os.Remove(tombstone)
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
