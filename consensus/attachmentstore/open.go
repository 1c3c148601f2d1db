package attachmentstore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/bizra/bizra/protocol/entry"
)

// Open opens a voter's store, or creates it. It completes what a crash has interrupted.
//
// It returns [ErrDamaged], and changes nothing, if a file is missing or has the wrong size, or if a segment that a
// crash has left open has lost synced records. It reads no finalized segment: damage inside one is found when it is
// read, copied or erased, and by [Log.Verify].
func Open(dir string) (*Store, error) {
	store, err := load(dir)
	if err == nil {
		err = store.checkManifest()
	}
	if err == nil {
		store.hasManifest = true
		err = store.recoverFromCrash()
	}
	if err == nil {
		err = store.Sync() // writes the manifest of a new store
	}
	if err != nil {
		return nil, fmt.Errorf("open attachments: %w", err)
	}
	return store, nil
}

// ReadStopped returns the store of a voter that is not running, for [Store.ReadRange]. It makes the checks of [Open],
// but changes no file. erasures must list every erasure in the voter's ledger.
func ReadStopped(dir string, erasures []entry.Erasure) (*Store, error) {
	store, err := load(dir)
	if err != nil {
		return nil, err
	}
	if err := store.checkManifest(); err != nil {
		return nil, err
	}

	for _, seg := range store.segments {
		if seg.finalized {
			continue
		}
		if err := store.measureOpenSegment(seg); err != nil {
			return nil, err
		}
	}

	store.Forbid(erasures)
	return store, nil
}

func newStore(dir string) *Store {
	store := &Store{dir: dir, OnDamage: func(error) {}}
	store.Forbid(nil) // no erasures are known yet
	store.index.spans = map[int64][]span{}
	store.index.indexedBytes = map[uint32]int64{}
	return store
}

// load returns a store with the segment files that are in a directory. It checks and changes nothing.
func load(dir string) (*Store, error) {
	store := newStore(dir)
	files, err := readDir(dir)
	if err != nil {
		return nil, err
	}

	for _, file := range files {
		seg, isSegment := parseSegmentName(file.Name())
		if !isSegment {
			continue
		}

		info, err := os.Stat(store.path(seg))
		if errors.Is(err, fs.ErrNotExist) {
			continue // the writer of a backup has renamed it
		}
		if err != nil {
			return nil, err
		}
		seg.size = info.Size()
		store.segments = append(store.segments, seg)
		store.lastNumber = max(store.lastNumber, seg.number)
	}

	slices.SortFunc(store.segments, compareNumbers)
	return store, nil
}

// readDir lists a directory. One that does not exist is empty.
func readDir(dir string) ([]fs.DirEntry, error) {
	files, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return files, err
}

// recoverFromCrash finalizes the segments that the previous process left open, and removes those that it was removing.
func (s *Store) recoverFromCrash() error {
	for _, seg := range s.segments {
		if seg.finalized {
			continue
		}
		if err := s.finalizeAfterCrash(seg); err != nil {
			return err
		}
	}
	return s.removeTombstones()
}

// finalizeAfterCrash removes the torn tail of a segment that the previous process left open, and finalizes it.
func (s *Store) finalizeAfterCrash(seg *segment) error {
	if err := s.measureOpenSegment(seg); err != nil {
		return err
	}

	// A power failure can leave a gap in the unsynced tail. No erasure would find the records behind that gap, so zero
	// them. [Log.Restore] adds them again.
	err := s.withSegmentFile(seg.number, os.O_RDWR, func(file *os.File) error {
		return zeroAndTruncate(file, seg.size)
	})
	if err != nil {
		return err
	}

	seg.syncedSize = seg.size
	if err := s.writeManifest(); err != nil {
		return err
	}
	return s.finalizeSegment(seg)
}

// measureOpenSegment sets the size and the entry range of a segment that the previous process left open, so that they
// cover the synced records and the intact ones that directly follow them. It returns [ErrDamaged] if a synced record
// cannot be parsed. It changes no file.
func (s *Store) measureOpenSegment(seg *segment) error {
	content, err := os.ReadFile(s.path(seg))
	if err != nil {
		return err
	}

	end := int(seg.syncedSize)
	if forEachRecord(content[:end], func(int, *parsedRecord) {}) < end {
		return newDamageError(s.dir, seg.name())
	}

	for {
		rec, ok := parseRecord(content[end:])
		if !ok || !rec.isIntact() {
			break
		}
		end += rec.size
	}

	seg.size = int64(end)
	seg.first, seg.last = entryRangeOf(content[:end])
	return nil
}
