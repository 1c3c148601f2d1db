// Package attachmentstore stores the attachments of a region's ledger entries, and can erase them. Each voter has a
// [Store].
//
// Databases and write-ahead logs leave old copies of their data on the disk. This package therefore stores attachments
// in separate files, and erases them by overwriting. This includes the attachments that Raft replicates: [Log] keeps
// them out of Raft's files.
//
// A store never omits a damaged attachment silently. A read that needs one fails with [ErrDamaged], and
// [Store.Damage] reports that from then on. Appends continue.
//
// An erased attachment can survive on a file system that does not write in place, such as btrfs and ZFS, and in copies
// of the files, such as backups.
package attachmentstore

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
)

const (
	segmentBytesMax = 8 << 20 // of a segment, unless a single block is longer
	dirMode         = 0o700
	fileMode        = 0o600
)

// Store stores attachments as records in a directory of append-only segment files. It is safe for concurrent use.
type Store struct {
	// OnDamage is called when a segment is first found to be damaged. It must not use the store. Set it before any
	// other use.
	OnDamage func(error)

	dir            string
	hasManifest    bool  // false for staged attachments, which the Raft log lists, and for a store that is only read
	isBackup       bool  // see backup.go
	manifestDamage error // of a backup
	assumesErased  bool  // see AssumeErased

	index  index
	erased atomic.Pointer[entry.ErasureSet]
	damage atomic.Pointer[error] // see Damage

	// Pruning a segment takes both of these, in this order and before all other locks.
	eraseMu sync.Mutex   // held during an erasure
	pruneMu sync.RWMutex // read-locked by a caller that must not miss an attachment that pruning moves

	mu              sync.Mutex // guards the fields below
	segments        []*segment // by number; the last one may be active
	lastNumber      uint32     // of the latest segment, which may have been removed
	active          *os.File   // the last segment, open for appending; nil if the next append creates one
	isManifestStale bool       // the next sync must write the manifest
	failure         error      // of a sync, after which the content of the disk is unknown
	lowestArrived   int64      // see TakeLowestArrived
	pruneBoundary   int64      // the highest first entry that was passed to [Log.PruneBefore]
}

// segment is a file of records. When it is finalized, the range of its ledger entries is added to its name.
type segment struct {
	number      uint32
	first, last int64 // ledger entries
	finalized   bool
	size        int64 // of its records, in bytes
	syncedSize  int64
	damage      error // nil unless a check has failed; matches ErrDamaged
	skippedAt   int64 // the last pruning boundary at which all its attachments had to be kept
	// erasedFor is the range of erasures that was last completed in the finalized segment. It keeps the retries of an
	// erasure that fails on another segment from reading this one again.
	erasedFor entryRange
	// digestPrefixes has the first bytes of the digests of its attachments outside of sessions, which may be memories.
	// It is nil until an erasure has read the finalized segment.
	digestPrefixes map[[4]byte]bool
}

// name returns the segment's file name: NUMBER while it is active, and NUMBER-FIRST-LAST once it is finalized.
func (s *segment) name() string {
	if !s.finalized {
		return fmt.Sprintf("%08d", s.number)
	}
	return fmt.Sprintf("%08d-%d-%d", s.number, s.first, s.last)
}

// parseSegmentName is the inverse of [segment.name]. ok is false for any other file name.
func parseSegmentName(name string) (s *segment, ok bool) {
	s = &segment{}
	if n, _ := fmt.Sscanf(name, "%d-%d-%d", &s.number, &s.first, &s.last); n == 3 {
		s.finalized = true
	}
	return s, s.name() == name
}

func (s *Store) path(seg *segment) string { return filepath.Join(s.dir, seg.name()) }

// entryRangeOf returns the lowest and the highest ledger entry in a block of records. If it is empty, first > last.
func entryRangeOf(block []byte) (first, last int64) {
	first = math.MaxInt64
	forEachRecord(block, func(_ int, rec *parsedRecord) {
		first = min(first, rec.entry)
		last = max(last, rec.entry)
	})
	return first, last
}

// finalizeSegment durably renames a segment's file to its finalized name, which includes its range of ledger entries.
// The manifest must have its size. Nothing is appended to it afterward. The caller must hold mu, unless the store is
// still being opened.
func (s *Store) finalizeSegment(seg *segment) error {
	oldPath := s.path(seg)
	seg.finalized = true

	// A deleted file is damage. It must not stop the appends to other files.
	err := os.Rename(oldPath, s.path(seg))
	if errors.Is(err, fs.ErrNotExist) {
		s.setDamage(seg, newDamageError(s.dir, seg.name()))
		return nil
	}
	if err == nil {
		err = durable.SyncDirs(s.dir)
	}
	if err == nil && s.isBackup {
		err = s.writeManifest()
	}
	return err
}

// Location is the position of a block of records in a store.
type Location struct {
	Segment, Offset, Length uint32
}

// Append stores a block of records durably and returns its location. It omits erased attachments.
func (s *Store) Append(block []byte) (Location, error) {
	location, err := s.appendUnsynced(block)
	if err != nil {
		return Location{}, err
	}

	// Sync even after an empty block, because the caller may have omitted records that are stored but not durable yet.
	return location, s.Sync()
}

// Sync makes all records durable. After a failure, every later write and sync fails too, because the kernel may have
// dropped the dirty pages, and a second fsync would report success.
func (s *Store) Sync() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.syncLocked()
}

// syncLocked implements [Store.Sync]. The caller must hold mu.
func (s *Store) syncLocked() error {
	if s.failure == nil && s.active != nil {
		s.failure = s.active.Sync()
	}
	if s.failure != nil {
		return s.failure
	}

	if seg := s.activeSegment(); seg != nil && seg.syncedSize < seg.size {
		seg.syncedSize = seg.size
		s.isManifestStale = s.isManifestStale || !s.isBackup
	}
	if !s.isManifestStale {
		return nil
	}
	return s.writeManifest()
}

// activeSegment returns the segment that is open for appending, or nil. The caller must hold mu.
func (s *Store) activeSegment() *segment {
	if s.active == nil {
		return nil
	}
	return s.segments[len(s.segments)-1]
}

// appendUnsynced appends a block of encoded records, except those that were erased, and does not sync. It returns the
// zero Location if no record remains to be written.
func (s *Store) appendUnsynced(block []byte) (Location, error) {
	// Filter and write under mu. An erasure lists the segments under mu too, so it either forbids a record in time, or
	// finds it in a file.
	s.mu.Lock()
	defer s.mu.Unlock()

	kept := s.withoutErased(block)
	if len(kept) == 0 {
		return Location{}, nil
	}

	location, err := s.writeBlock(kept)
	if err != nil {
		err = fmt.Errorf("store attachments: %w", err)
	}
	return location, err
}

// writeBlock appends a block of encoded records to the active segment, or to a new one if that is full or damaged. It
// does not sync the block. The caller must hold mu.
func (s *Store) writeBlock(block []byte) (Location, error) {
	if s.failure != nil {
		return Location{}, s.failure
	}

	// Records behind a damaged header could not be read.
	if seg := s.activeSegment(); seg != nil && (seg.size+int64(len(block)) > segmentBytesMax || seg.damage != nil) {
		if err := s.finalizeActiveSegment(); err != nil {
			return Location{}, err
		}
	}

	if s.active == nil {
		if err := s.createSegment(); err != nil {
			return Location{}, err
		}
	}

	seg := s.activeSegment()
	if _, err := s.active.WriteAt(block, seg.size); err != nil {
		// A full disk takes a part of the block. In a finalized file, that would look like damage.
		s.failure = zeroAndTruncate(s.active, seg.size)
		return Location{}, err
	}

	first, last := entryRangeOf(block)
	seg.first = min(seg.first, first)
	seg.last = max(seg.last, last)
	s.lowestArrived = min(s.lowestArrived, first)
	location := Location{Segment: seg.number, Offset: uint32(seg.size), Length: uint32(len(block))} //nolint:gosec // both are far below 4 GiB
	seg.size += int64(len(block))
	return location, nil
}

// TakeLowestArrived returns the lowest ledger entry that has received an attachment since the last call, or
// [math.MaxInt64] if none has. The first call returns 0. With it, a search index notices attachments that arrive after
// their entry, such as with a snapshot.
func (s *Store) TakeLowestArrived() (entry int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	entry = s.lowestArrived
	s.lowestArrived = math.MaxInt64
	return entry
}

// createSegment durably creates the next segment, and makes it the active one. The caller must hold mu.
func (s *Store) createSegment() error {
	if err := durable.MkdirAll(s.dir, dirMode); err != nil {
		return err
	}

	seg := &segment{number: s.lastNumber + 1, first: math.MaxInt64}
	f, err := os.OpenFile(s.path(seg), os.O_RDWR|os.O_CREATE|os.O_EXCL, fileMode)
	if err != nil {
		return err
	}
	if err := durable.SyncDirs(s.dir, filepath.Dir(s.dir)); err != nil {
		return errors.Join(err, f.Close())
	}

	s.segments = append(s.segments, seg)
	s.lastNumber = seg.number
	s.active = f
	return nil
}

// finalizeActiveSegment syncs, closes and finalizes the active segment, if there is one. The caller must hold mu.
func (s *Store) finalizeActiveSegment() error {
	seg := s.activeSegment()
	if seg == nil {
		return s.failure
	}

	// After a failure, leave the segment unfinalized, so that the next start checks its tail.
	if err := s.syncLocked(); err != nil {
		return err
	}

	s.failure = s.active.Close()
	s.active = nil
	if s.failure == nil {
		s.failure = s.finalizeSegment(seg)
	}
	return s.failure
}

// Close finalizes the active segment. It may be called more than once.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	err := s.finalizeActiveSegment()
	if s.active != nil { // it could not be synced
		err = errors.Join(err, s.active.Close())
		s.active = nil
	}
	return err
}

// Read returns the encoded records at a location, except those that are erased or damaged. The caller can tell from the
// length whether it has all.
func (s *Store) Read(location Location) ([]byte, error) {
	if location.Length == 0 {
		return nil, nil
	}

	b := make([]byte, location.Length)
	err := s.withSegmentFile(location.Segment, os.O_RDONLY, func(f *os.File) error {
		_, err := f.ReadAt(b, int64(location.Offset))
		return err
	})
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("read attachments: %w", err)
	}

	var intact []byte
	forEachRecord(b, func(offset int, rec *parsedRecord) {
		if rec.isIntact() {
			intact = append(intact, b[offset:offset+rec.size]...)
		}
	})

	return intact, nil
}

// ReadRange returns the attachments of the ledger entries from first to last, sorted by entry. Once their texts reach
// bytesMax, it stops at the end of an entry. next is the first entry that it has not returned. It omits erased
// attachments, and returns [ErrDamaged] if any other one may be lost.
func (s *Store) ReadRange(first, last, bytesMax int64) (records []Record, next int64, err error) {
	s.pruneMu.RLock()
	defer s.pruneMu.RUnlock()

	if err := s.indexEntries(first, last); err != nil {
		return nil, 0, err
	}

	// Read a group of entries at a time, until there are enough bytes.
	var bytes int64
	for from := first; from <= last && bytes <= bytesMax; from = next {
		next = min(from+groupEntries, last+1)
		var locations []Location
		for entry := from; entry < next; entry++ {
			locations = append(locations, s.index.locationsOf(entry)...)
		}

		err := s.forEachRecordAt(locations, func(rec *parsedRecord) (isDamaged bool) {
			if rec.entry < from || rec.entry >= next {
				return false
			}

			// A lost write or a restored file can leave an erased text intact.
			if s.isErased(rec) {
				return false
			}
			if !rec.isIntact() {
				return true
			}

			records = append(records, rec.toRecord())
			bytes += int64(len(rec.body) - attachment.SaltBytes)
			return false
		})
		if err != nil {
			return nil, 0, err
		}
	}

	// The last group may have exceeded bytesMax.
	records, next = sortAndLimit(records, max(next, first), bytesMax)
	return records, next, nil
}

// sortAndLimit sorts records by ledger entry, and truncates them after the entry with which their texts reach bytesMax.
// It always keeps the first entry, and never splits one. All records must be of entries before end. next is the first
// entry that was dropped, or end.
func sortAndLimit(records []Record, end, bytesMax int64) (_ []Record, next int64) {
	slices.SortStableFunc(records, func(a, b Record) int { return cmp.Compare(a.Entry, b.Entry) })
	for i := range records {
		if i > 0 && bytesMax <= 0 && records[i].Entry != records[i-1].Entry {
			return records[:i], records[i].Entry
		}
		bytesMax -= int64(len(records[i].Attachment.Text))
	}
	return records, end
}

// Missing returns those of the encoded records in block that the store lacks, without duplicates. It omits erased and
// damaged ones.
func (s *Store) Missing(block []byte) ([]byte, error) {
	s.pruneMu.RLock()
	defer s.pruneMu.RUnlock()

	return s.missingExcept(0, block)
}

// missingExcept returns those of the encoded records in block that the store lacks, without duplicates and without
// erased or damaged ones. It treats ignoredSegment as absent, because pruning is about to delete it; 0 ignores none.
// The caller must hold pruneMu.
func (s *Store) missingExcept(ignoredSegment uint32, block []byte) ([]byte, error) {
	// What a damaged file hides counts as missing, so that damage does not stop appends.
	if err := ignoreDamage(s.indexEntries(entryRangeOf(block))); err != nil {
		return nil, err
	}

	// Collect the block's records, and the locations at which the store may already have them.
	erased := s.erased.Load()
	wanted := map[attachmentKey]bool{}
	var locations []Location
	forEachRecord(block, func(_ int, rec *parsedRecord) {
		if wanted[rec.key()] || rec.isCoveredBy(erased) {
			return
		}
		wanted[rec.key()] = true

		// A location is a run of records of up to spanBytesMax, or a single longer record, which can match only one of
		// the same size. Looking up a short attachment must not read the long ones of its entry.
		for _, location := range s.index.locationsOf(rec.entry) {
			mayHaveIt := location.Length <= spanBytesMax || int(location.Length) == rec.size
			if mayHaveIt && location.Segment != ignoredSegment {
				locations = append(locations, location)
			}
		}
	})

	// A stored record counts only if it is intact.
	err := s.forEachRecordAt(locations, func(rec *parsedRecord) (isDamaged bool) {
		if wanted[rec.key()] && rec.isIntact() {
			delete(wanted, rec.key())
		}
		return false
	})
	if ignoreDamage(err) != nil {
		return nil, err
	}

	var missing []byte
	forEachRecord(block, func(offset int, rec *parsedRecord) {
		if wanted[rec.key()] && rec.isIntact() {
			missing = append(missing, block[offset:offset+rec.size]...)
			delete(wanted, rec.key())
		}
	})
	return missing, nil
}

// listSegments returns a copy of the segment list, which the caller can read without holding mu.
func (s *Store) listSegments() []segment {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := make([]segment, len(s.segments))
	for i, seg := range s.segments {
		list[i] = *seg
	}
	return list
}

// findSegment returns the segment with a number, or nil if it no longer exists. The caller must hold mu.
func (s *Store) findSegment(number uint32) *segment {
	i := slices.IndexFunc(s.segments, func(seg *segment) bool { return seg.number == number })
	if i < 0 {
		return nil
	}
	return s.segments[i]
}

// withSegmentFile opens a segment's file with a flag of [os.OpenFile], and calls fn with it. If the segment no longer
// exists, it returns nil without calling fn. The caller must not hold mu.
//
// It marks the segment as damaged if the file is deleted or has a bad sector, or if fn returns errBadRecord. The error
// then matches [ErrDamaged].
func (s *Store) withSegmentFile(number uint32, flag int, fn func(file *os.File) error) error {
	s.mu.Lock()
	seg := s.findSegment(number)
	if seg == nil {
		s.mu.Unlock()
		return nil
	}

	// Open the file under mu, because finalizing renames it.
	file, err := os.OpenFile(s.path(seg), flag, fileMode)
	s.mu.Unlock()

	if err == nil {
		err = errors.Join(fn(file), file.Close())
	}
	return s.noteDamage(number, err)
}
