package attachmentstore

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/bizra/bizra/internal/durable"
)

// manifestName is the file that lists a store's segments. Without it, a deleted or truncated segment would look like
// one that was never written, and damage to an open segment like a write that a crash has interrupted.
const manifestName = "manifest"

// manifestEntry describes a segment. The manifest maps segment numbers to these.
type manifestEntry struct {
	SyncedSize int64 `json:"synced"`
	First      int64 `json:"first"` // with Last, the range of ledger entries that a finalized segment's name must have
	Last       int64 `json:"last"`
	Damaged    bool  `json:"damaged,omitempty"` // so that a restart does not hide damage that a read has found
}

// writeManifest durably records the segments, if the store has a manifest. The caller must hold mu.
func (s *Store) writeManifest() error {
	if !s.hasManifest {
		return nil
	}

	manifest := map[uint32]manifestEntry{}
	for _, seg := range s.segments {
		switch {
		case !s.isBackup:
			manifest[seg.number] = manifestEntry{
				SyncedSize: seg.syncedSize, First: seg.first, Last: seg.last, Damaged: seg.damage != nil,
			}
		case seg.finalized:
			manifest[seg.number] = manifestEntry{SyncedSize: seg.size, First: seg.first, Last: seg.last}
		}
	}

	err := durable.MkdirAll(s.dir, dirMode)
	if err == nil {
		err = writeChecksummed(filepath.Join(s.dir, manifestName), manifest)
	}
	s.isManifestStale = err != nil
	return err
}

// checkManifest compares the names and sizes of the segment files with the manifest, and returns [ErrDamaged] if they
// differ. It takes over what the manifest says about each segment. It reads no segment, and changes no file.
func (s *Store) checkManifest() error {
	var manifest map[uint32]manifestEntry
	err := readChecksummed(filepath.Join(s.dir, manifestName), &manifest)
	if errors.Is(err, fs.ErrNotExist) && len(s.segments) == 0 {
		s.isManifestStale = true // a new store
		return nil
	}
	if errors.Is(err, fs.ErrNotExist) {
		return newDamageError(s.dir, manifestName)
	}
	if err != nil {
		return err
	}

	for _, seg := range s.segments {
		// Before its first sync, a segment is not listed, and its synced size is 0.
		listed := manifest[seg.number]
		delete(manifest, seg.number)

		// Only an open segment can have bytes that are not synced.
		hasSyncedBytes := listed.SyncedSize >= 0 && seg.size >= listed.SyncedSize
		if !hasSyncedBytes || (seg.finalized && seg.size > listed.SyncedSize) {
			return fmt.Errorf("%w: it has %d bytes instead of %d",
				newDamageError(s.dir, seg.name()), seg.size, listed.SyncedSize)
		}

		// Reads select segments by the range in their names.
		if seg.finalized && seg.size > 0 && (seg.first != listed.First || seg.last != listed.Last) {
			return fmt.Errorf("%w: it was renamed", newDamageError(s.dir, seg.name()))
		}

		seg.syncedSize = listed.SyncedSize
		if listed.Damaged {
			s.setDamage(seg, newDamageError(s.dir, seg.name()))
		}
	}

	return s.checkRemoved(slices.Sorted(maps.Keys(manifest)))
}

// checkRemoved returns [ErrDamaged] unless each of these segments, which have no file, was being removed when the
// previous process ended.
func (s *Store) checkRemoved(numbers []uint32) error {
	for _, number := range numbers {
		_, err := os.Stat(s.tombstonePath(number))
		if errors.Is(err, fs.ErrNotExist) {
			return newDamageError(s.dir, segmentPattern(number))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// writeChecksummed durably replaces a file with the JSON of value, preceded by its checksum.
func writeChecksummed(path string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return durable.Replace(path, withChecksum(text))
}

// readChecksummed reads a file of [writeChecksummed] into value. It returns [ErrDamaged] if the checksum differs.
func readChecksummed(path string, value any) error {
	content, err := os.ReadFile(path) //nolint:gosec // a file of a store
	if err != nil {
		return err
	}

	_, text, _ := bytes.Cut(content, []byte(" "))
	if !bytes.Equal(content, withChecksum(text)) || json.Unmarshal(text, value) != nil {
		return newDamageError(filepath.Split(path))
	}
	return nil
}

func withChecksum(text []byte) []byte { return fmt.Appendf(nil, "%08x %s", checksum(text), text) }
