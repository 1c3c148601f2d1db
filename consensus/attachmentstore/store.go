// Package attachmentstore stores the attachments of a region's ledger entries, and can erase them. Each voter has a
// [Store].
//
// Databases and write-ahead logs leave old copies of their data on the disk. This package therefore stores attachments
// in separate files, and erases them by overwriting. This includes the attachments that Raft replicates: [Log] keeps
// them out of Raft's files.
//
// An erased attachment can survive on a file system that does not write in place, such as btrfs and ZFS, and in copies
// of the files, such as backups.
package attachmentstore

import (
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
)

const (
	segmentBytesMax = 8 << 20 // of a segment, unless a single block is longer
	dirMode         = 0o700
	fileMode        = 0o600
)

// Store stores attachments in a directory. It is safe for concurrent use.
type Store struct {
	dir    string
	index  index
	erased atomic.Pointer[erased]

	// Pruning a segment takes both of these, in this order and before all other locks.
	overwriting sync.Mutex   // held during an erasure
	moving      sync.RWMutex // read-locked by a caller that must not miss an attachment that changes segments

	mu       sync.Mutex // guards the fields below
	segments []*segment // by number; the last one may be open for appending
	open     *os.File   // the last segment; nil if the next append begins a new one
	size     int64      // size of the open segment
	failure  error      // of a sync, after which the content of the disk is unknown
	arrived  int64      // see Arrived
	cut      int64      // the highest first entry of [Log.PruneBefore]
}

// segment is a file of records. When it is sealed, its name gets the range of its entries.
type segment struct {
	number      uint32
	first, last int64 // entries
	sealed      bool
	keptAt      int64 // the last cut at which it had only lasting attachments
	// sums has the first bytes of the digests of its attachments outside of sessions. It is nil until an erasure has
	// read the sealed segment.
	sums map[[4]byte]bool
}

func (s *segment) name() string {
	if !s.sealed {
		return fmt.Sprintf("%08d", s.number)
	}
	return fmt.Sprintf("%08d-%d-%d", s.number, s.first, s.last)
}

func parseName(name string) (s *segment, ok bool) {
	s = &segment{}
	if n, _ := fmt.Sscanf(name, "%d-%d-%d", &s.number, &s.first, &s.last); n == 3 {
		s.sealed = true
	}
	return s, s.name() == name
}

// Open opens the attachments in a directory. The first append makes the directory if it does not exist.
func Open(dir string) (*Store, error) {
	store := &Store{dir: dir}
	store.Forbid(nil)
	store.index.spans = map[int64][]span{}
	store.index.readTo = map[uint32]int64{}

	files, err := readDir(dir)
	if err != nil {
		return nil, fmt.Errorf("open attachments: %w", err)
	}
	for _, f := range files {
		if one, ok := parseName(f.Name()); ok {
			store.segments = append(store.segments, one)
		}
	}
	slices.SortFunc(store.segments, func(a, b *segment) int { return int(a.number) - int(b.number) })

	for _, one := range store.segments {
		if one.sealed {
			continue
		}

		if err := store.sealAfterCrash(one); err != nil {
			return nil, fmt.Errorf("open attachments: %w", err)
		}
	}
	return store, nil
}

// sealAfterCrash seals a segment that the previous process left open. A power failure can leave a gap in its unsynced
// end. No erasure would find the records behind that gap, so they are overwritten.
func (s *Store) sealAfterCrash(one *segment) error {
	err := s.with(one.number, func(file *os.File, size int64) error {
		content, err := readAt(file, 0, size)
		if err != nil {
			return err
		}

		readable := 0
		frames(content, func(at int, f *frame) { readable = at + f.size })
		one.first, one.last = rangeOf(content)

		if err := zero(file, int64(readable), size); err != nil {
			return err
		}
		return file.Sync()
	})
	if err != nil {
		return err
	}
	return s.seal(one)
}

// readDir lists a directory. One that does not exist is empty.
func readDir(dir string) ([]fs.DirEntry, error) {
	files, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return files, err
}

func (s *Store) path(one *segment) string { return filepath.Join(s.dir, one.name()) }

func rangeOf(b []byte) (first, last int64) {
	first = math.MaxInt64
	frames(b, func(_ int, f *frame) {
		first = min(first, f.entry)
		last = max(last, f.entry)
	})
	return first, last
}

func (s *Store) seal(one *segment) error {
	was := s.path(one)
	one.sealed = true
	if err := os.Rename(was, s.path(one)); err != nil {
		return err
	}
	return durable.SyncDirs(s.dir)
}

// Location is the position of a block of records.
type Location struct {
	Segment, Offset, Length uint32
}

// Append stores a block of records durably and returns its place. It omits erased attachments.
func (s *Store) Append(block []byte) (Location, error) {
	place, err := s.appendUnsynced(block)
	if err != nil {
		return Location{}, err
	}

	// Even an empty block is synced, because the caller may have left out records that are not durable yet.
	return place, s.Sync()
}

// Sync makes all records durable. After a failure, every later write and sync fails too, because the kernel may have
// dropped the pages and would report success.
func (s *Store) Sync() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.failure == nil && s.open != nil {
		s.failure = s.open.Sync()
	}
	return s.failure
}

func (s *Store) appendUnsynced(block []byte) (Location, error) {
	// An erasure lists the segments under mu. So it either forbids a record in time, or finds it in a file.
	s.mu.Lock()
	defer s.mu.Unlock()

	kept := s.withoutErased(block)
	if len(kept) == 0 {
		return Location{}, nil
	}

	p, err := s.write(kept)
	if err != nil {
		err = fmt.Errorf("store attachments: %w", err)
	}
	return p, err
}

// write appends a block, in a new segment if the open one has no room. The caller must hold mu.
func (s *Store) write(block []byte) (Location, error) {
	if s.failure != nil {
		return Location{}, s.failure
	}

	if s.open != nil && s.size+int64(len(block)) > segmentBytesMax {
		if err := s.end(); err != nil {
			return Location{}, err
		}
	}

	if s.open == nil {
		if err := s.begin(); err != nil {
			return Location{}, err
		}
	}

	if _, err := s.open.WriteAt(block, s.size); err != nil {
		return Location{}, err
	}

	one := s.segments[len(s.segments)-1]
	first, last := rangeOf(block)
	one.first = min(one.first, first)
	one.last = max(one.last, last)
	s.arrived = min(s.arrived, first)
	p := Location{Segment: one.number, Offset: uint32(s.size), Length: uint32(len(block))} //nolint:gosec // both are far below 4 GiB
	s.size += int64(len(block))
	return p, nil
}

// Arrived returns the first entry that has got an attachment since the last call, or [math.MaxInt64]. The first call
// returns 0.
func (s *Store) Arrived() (entry int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	entry = s.arrived
	s.arrived = math.MaxInt64
	return entry
}

// begin makes the next segment. The caller must hold mu.
func (s *Store) begin() error {
	if err := durable.MkdirAll(s.dir, dirMode); err != nil {
		return err
	}

	one := &segment{number: 1, first: math.MaxInt64}
	if n := len(s.segments); n > 0 {
		one.number = s.segments[n-1].number + 1
	}

	f, err := os.OpenFile(s.path(one), os.O_RDWR|os.O_CREATE|os.O_EXCL, fileMode)
	if err != nil {
		return err
	}
	if err := durable.SyncDirs(s.dir, filepath.Dir(s.dir)); err != nil {
		return errors.Join(err, f.Close())
	}

	s.segments = append(s.segments, one)
	s.open = f
	s.size = 0
	return nil
}

// end syncs and seals the open segment, if there is one. The caller must hold mu.
func (s *Store) end() error {
	if s.open == nil {
		return s.failure
	}

	s.failure = errors.Join(s.failure, s.open.Sync(), s.open.Close())
	s.open = nil

	// After a failure, the segment stays unsealed, so that the next start checks its end.
	if s.failure == nil {
		s.failure = s.seal(s.segments[len(s.segments)-1])
	}
	return s.failure
}

// Close closes the store. It can be called more than once.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.end()
}

// Read returns the records of a block that were not erased.
func (s *Store) Read(p Location) ([]byte, error) {
	if p.Length == 0 {
		return nil, nil
	}

	b := make([]byte, p.Length)
	err := s.with(p.Segment, func(f *os.File, _ int64) error {
		_, err := f.ReadAt(b, int64(p.Offset))
		return err
	})
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("read attachments: %w", err)
	}

	var there []byte
	frames(b, func(at int, f *frame) {
		if f.there() {
			there = append(there, b[at:at+f.size]...)
		}
	})

	return there, nil
}

// From returns the attachments of the entries from first to last, sorted by entry. After at least bytesMax bytes, it
// stops at the end of an entry. next is the first entry that it has not returned.
func (s *Store) From(first, last, bytesMax int64) (records []Record, next int64, err error) {
	s.moving.RLock()
	defer s.moving.RUnlock()

	if err := s.indexEntries(first, last); err != nil {
		return nil, 0, err
	}

	// Read a group of entries at a time, until there are enough bytes.
	var bytes int64
	for from := first; from <= last && bytes <= bytesMax; from = next {
		next = min(from+groupEntries, last+1)
		var places []Location
		for entry := from; entry < next; entry++ {
			places = append(places, s.index.placesOf(entry)...)
		}

		err := s.visitPlaces(places, func(f *frame) {
			if f.entry >= from && f.entry < next && f.there() {
				records = append(records, f.record())
				bytes += int64(len(f.body) - attachment.SaltBytes)
			}
		})
		if err != nil {
			return nil, 0, err
		}
	}

	// The last group may have brought too much.
	records, next = firstBytes(records, max(next, first), bytesMax)
	return records, next, nil
}

// Missing returns the records of a block that the store lacks, each once. It leaves out erased and damaged ones.
func (s *Store) Missing(block []byte) ([]byte, error) {
	s.moving.RLock()
	defer s.moving.RUnlock()

	return s.missingBeside(0, block)
}

// missingBeside is [Store.Missing] for the store without one segment. No segment has the number 0.
func (s *Store) missingBeside(ignored uint32, block []byte) ([]byte, error) {
	if err := s.indexEntries(rangeOf(block)); err != nil {
		return nil, err
	}

	erased := s.erased.Load()
	wanted := map[textKey]bool{}
	var places []Location
	frames(block, func(_ int, f *frame) {
		if wanted[f.key()] || erased.has(f) {
			return
		}
		wanted[f.key()] = true

		// A long span is one record. A short text must not make the store read the long ones of its entry.
		for _, place := range s.index.placesOf(f.entry) {
			mayHaveIt := place.Length <= spanBytesMax || int(place.Length) == f.size
			if mayHaveIt && place.Segment != ignored {
				places = append(places, place)
			}
		}
	})

	err := s.visitPlaces(places, func(f *frame) {
		if wanted[f.key()] && f.there() {
			delete(wanted, f.key())
		}
	})
	if err != nil {
		return nil, err
	}

	var missing []byte
	frames(block, func(at int, f *frame) {
		if wanted[f.key()] && f.there() {
			missing = append(missing, block[at:at+f.size]...)
			delete(wanted, f.key())
		}
	})
	return missing, nil
}

func (s *Store) list() []segment {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := make([]segment, len(s.segments))
	for i, one := range s.segments {
		list[i] = *one
	}
	return list
}

// with opens a segment's file. Records appended later are beyond size. It does nothing if the segment is gone.
func (s *Store) with(number uint32, use func(f *os.File, size int64) error) (err error) {
	s.mu.Lock()
	i := slices.IndexFunc(s.segments, func(one *segment) bool { return one.number == number })
	if i < 0 {
		s.mu.Unlock()
		return nil
	}

	path := s.path(s.segments[i])
	f, err := os.OpenFile(path, os.O_RDWR, fileMode) //nolint:gosec // a file of this store
	s.mu.Unlock()

	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()

	info, err := f.Stat()
	if err != nil {
		return err
	}
	return use(f, info.Size())
}
