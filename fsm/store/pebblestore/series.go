package pebblestore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/merkle"
)

const (
	// An index entry has the offset of a record in the values file, and its length there.
	indexEntryBytes  = 8 + 4
	indexRecordBytes = indexEntryBytes + checksumBytes
	// pendingBytesKeptMax is the largest write buffer that a series keeps between commits.
	pendingBytesKeptMax = 1 << 20
)

// series stores one [store.Series]. The values file has the records, each with its checksum. If their lengths vary, the
// index file has the offset and length of each.
type series struct {
	store.Series
	health  *healthMonitor
	values  segmentedFile
	index   *segmentedFile // nil if all values have the same length
	buffers sync.Pool      // for reading index records

	pendingValues, pendingIndex []byte // appended by the current commit
}

// seriesSet holds all series of a store. specs and series have the same order as Options.Series.
type seriesSet struct {
	fs          vfs.FS
	dir         string
	health      *healthMonitor
	specs       []store.Series
	series      []*series
	prefixOrder []int // positions in specs, sorted by prefix

	syncMu sync.Mutex
}

// newSeriesSet returns the append-only series of the store in dir, without accessing the disk; see
// [seriesSet.loadSegments]. Each has a file of values, and an index file if their lengths vary. segmentBytes is 0
// except in tests.
func newSeriesSet(fs vfs.FS, dir string, h *healthMonitor, specs []store.Series, segmentBytes int64) *seriesSet {
	set := &seriesSet{fs: fs, dir: dir, health: h, specs: specs}
	for _, spec := range specs {
		newFile := func(kind string) segmentedFile {
			name := fmt.Sprintf("series-%02x-%s.", spec.Prefix, kind)
			return segmentedFile{
				fs:               fs,
				health:           h,
				pathPrefix:       fs.PathJoin(dir, name),
				checksumSeed:     checksum([]byte(name)),
				codec:            newFrameCodec(),
				testSegmentBytes: segmentBytes,
				readFiles:        map[segment]vfs.File{},
			}
		}

		s := &series{Series: spec, health: h, values: newFile("values")}
		if spec.ValueBytes == 0 {
			index := newFile("index")
			s.index = &index
		}
		set.prefixOrder = append(set.prefixOrder, len(set.series))
		set.series = append(set.series, s)
	}

	slices.SortFunc(set.prefixOrder, func(i, j int) int { return int(specs[i].Prefix) - int(specs[j].Prefix) })
	return set
}

// files returns the values file and, if the series has one, the index file.
func (s *series) files() []*segmentedFile {
	if s.index == nil {
		return []*segmentedFile{&s.values}
	}
	return []*segmentedFile{&s.values, s.index}
}

// seriesReaders has a reader for each file of a series.
type seriesReaders struct{ values, index fileReader }

// directReaders returns readers without read-ahead, for point lookups.
func (s *series) directReaders() seriesReaders { return seriesReaders{&s.values, s.index} }

// locateRecord returns the offset and length, including the checksum, of the record at position n in the values file.
// It computes them for fixed-length records, and otherwise reads the index.
func (s *series) locateRecord(readers seriesReaders, n int64) (offset, length int64, err error) {
	if s.index == nil {
		length = int64(s.ValueBytes + checksumBytes)
		return n * length, length, nil
	}

	buffer, ok := s.buffers.Get().(*[indexRecordBytes]byte)
	if !ok {
		buffer = new([indexRecordBytes]byte)
	}
	defer s.buffers.Put(buffer)

	entry, err := s.index.readRecord(readers.index, buffer[:0], n*indexRecordBytes, indexRecordBytes)
	if err != nil {
		return 0, 0, err
	}

	start := binary.BigEndian.Uint64(entry)
	length = int64(binary.BigEndian.Uint32(entry[8:]))

	// The file may have come from another voter in a Raft snapshot, and a checksum can be forged.
	if start > fileBytesMax || length < checksumBytes || length > store.ValueBytesMax+checksumBytes {
		return 0, 0, s.health.failDamaged("the index of series %q has %d bytes at %d for record %d",
			s.Prefix, length, start, n)
	}
	return int64(start), length, nil
}

// readValue appends the value of the record at position n, which must exist, to b.
func (s *series) readValue(readers seriesReaders, b []byte, n int64) ([]byte, error) {
	offset, length, err := s.locateRecord(readers, n)
	if err != nil {
		return nil, err
	}
	return s.values.readRecord(readers.values, b, offset, length)
}

// get returns the value of key from the files of an append-only series. e has the range of records that the reader may
// see. The error is [merkle.ErrPruned] for a record before that range, and [store.ErrNotFound] for any other missing
// key.
func (set *seriesSet) get(seriesIndex int, key []byte, e extent) ([]byte, error) {
	n, ok := set.specs[seriesIndex].Number(key)
	if !ok || n >= e.End {
		return nil, store.ErrNotFound
	}
	if n < e.First {
		return nil, merkle.ErrPruned
	}
	return set.series[seriesIndex].readValue(set.series[seriesIndex].directReaders(), nil, e.position(n))
}

// bufferRecord adds the next record, and its index entry if there is an index, to the buffers that writeBuffered
// writes.
func (s *series) bufferRecord(value []byte) {
	if s.index != nil {
		var entry [indexEntryBytes]byte
		offset := uint64(s.values.length.Load()) + uint64(len(s.pendingValues)) //nolint:gosec // a length
		binary.BigEndian.PutUint64(entry[:], offset)
		length := uint32(len(value) + checksumBytes) //nolint:gosec // at most store.ValueBytesMax
		binary.BigEndian.PutUint32(entry[8:], length)
		s.pendingIndex = s.index.appendRecord(s.pendingIndex, entry[:])
	}
	s.pendingValues = s.values.appendRecord(s.pendingValues, value)
}

// writeBuffered appends the buffered records to the files, without syncing, and empties the buffers.
func (s *series) writeBuffered() error {
	err := s.values.append(s.pendingValues)
	if err == nil && s.index != nil {
		err = s.index.append(s.pendingIndex)
	}
	s.pendingValues = resetBuffer(s.pendingValues)
	s.pendingIndex = resetBuffer(s.pendingIndex)
	return err
}

// resetBuffer returns b emptied for reuse, or nil if it is too large to keep.
func resetBuffer(b []byte) []byte {
	if cap(b) > pendingBytesKeptMax {
		return nil
	}
	return b[:0]
}

// loadSegments finds the segment files of the series' index and values that hold e, the records and bytes that Pebble
// counts. It returns the paths of other segments, which a crash has left behind. names lists the store's directory.
func (s *series) loadSegments(names []string, stored extent) (leftovers []string, err error) {
	// Load the index first, because it locates the values.
	if s.index != nil {
		leftovers, err = s.index.loadSegments(names,
			stored.position(stored.First)*indexRecordBytes, stored.position(stored.End)*indexRecordBytes)
		if err != nil {
			return nil, err
		}
	}

	// The last record must end at e.length. With a forged length, the next commit would overwrite records. If an
	// indexed series has no records left, there is no last one to locate.
	if s.index == nil || stored.First < stored.End {
		offset, length, err := s.locateRecord(s.directReaders(), stored.position(stored.End)-1)
		if err != nil {
			return nil, err
		}
		if offset+length != stored.length {
			return nil, s.health.failDamaged("series %q ends at byte %d, not at %d",
				s.Prefix, offset+length, stored.length)
		}
	}

	from, err := s.recordOffset(stored, stored.First)
	if err != nil {
		return nil, err
	}
	more, err := s.values.loadSegments(names, from, stored.length)
	return append(leftovers, more...), err
}

// recordOffset returns the offset of record n in the values file. e describes the records in that file, and n may be
// the number after the last.
func (s *series) recordOffset(e extent, n uint64) (int64, error) {
	switch n {
	case e.End:
		return e.length, nil
	case e.base:
		// The first record that was ever appended.
		return 0, nil
	}
	offset, _, err := s.locateRecord(s.directReaders(), e.position(n))
	return offset, err
}

// removeBefore deletes the segment files of the values and the index that contain only records before n. e describes
// the records in those files.
func (s *series) removeBefore(e extent, n uint64) error {
	offset, err := s.recordOffset(e, n)
	if err == nil {
		err = s.values.removeBefore(offset)
	}
	if err == nil && s.index != nil {
		err = s.index.removeBefore(e.position(n) * indexRecordBytes)
	}
	return err
}

// appendWrites appends those writes that belong to an append-only series to its files, without syncing. spans are the
// ranges of record numbers after the writes. It returns the new extents, which say what each series' files hold, and
// the number of bytes appended.
func (set *seriesSet) appendWrites(
	before extents, spans []store.Span, writes []store.Write,
) (after extents, appended int64, err error) {
	after = slices.Clone(before)
	for i := range writes {
		if at := store.FindSeries(set.specs, writes[i].Key); at >= 0 && !writes[i].Cut {
			set.series[at].bufferRecord(writes[i].Value)
			after[at].End++
		}
	}

	for i, s := range set.series {
		appended += int64(len(s.pendingValues) + len(s.pendingIndex))
		err = errors.Join(err, s.writeBuffered())

		// A cut (truncation) of a new series makes it start at a later number. The skipped records take no space in the
		// files, so they shift the base, the number of the record at offset 0.
		skipped := spans[i].End - after[i].End
		after[i] = extent{Span: spans[i], base: before[i].base + skipped, length: s.values.length.Load()}
	}
	return after, appended, err
}

// sync makes all records that were appended to the series' files before the call durable, including the names of new
// segments.
func (set *seriesSet) sync() error {
	set.syncMu.Lock()
	defer set.syncMu.Unlock()

	syncedAny := false
	for _, s := range set.series {
		for _, file := range s.files() {
			synced, err := file.sync()
			if err != nil {
				return err
			}
			syncedAny = syncedAny || synced
		}
	}

	if !syncedAny {
		return nil
	}
	return syncDir(set.fs, set.dir)
}

// loadSegments finds the segment files of each append-only series, given in list which records they must hold. It
// returns the paths of other segments, which a crash has left behind.
func (set *seriesSet) loadSegments(list extents) (leftovers []string, err error) {
	names, err := set.fs.List(set.dir)
	if err != nil {
		return nil, err
	}
	slices.Sort(names)

	for i, e := range list {
		more, err := set.series[i].loadSegments(names, e)
		if err != nil {
			return nil, err
		}
		leftovers = append(leftovers, more...)
	}
	return leftovers, nil
}

// isBeyondEnd reports whether path is a segment file that begins at or after the end of its append-only file.
func (set *seriesSet) isBeyondEnd(path string) bool {
	for _, s := range set.series {
		for _, file := range s.files() {
			if seg, ok := parseSegment(strings.TrimPrefix(path, file.pathPrefix)); ok {
				return seg.start >= file.length.Load()
			}
		}
	}
	return false
}

// fileLengths returns the current length of each append-only file, in the order that [seriesSet.checkpoint] expects.
func (set *seriesSet) fileLengths() (list []int64) {
	for _, s := range set.series {
		for _, file := range s.files() {
			list = append(list, file.length.Load())
		}
	}
	return list
}

// checkpoint copies the files of all append-only series into dir, which already has a Pebble checkpoint. lengths comes
// from [seriesSet.fileLengths], and decides which segment files are full and can be hard-linked. The Pebble checkpoint
// must count all records up to those lengths: a store that opens the copy appends after the last counted record, and
// that position must not be in a hard-linked segment.
func (set *seriesSet) checkpoint(dir string, lengths []int64) error {
	for _, s := range set.series {
		for _, file := range s.files() {
			if err := file.checkpoint(dir, lengths[0]); err != nil {
				return err
			}
			lengths = lengths[1:]
		}
	}
	return syncDir(set.fs, dir)
}

func (set *seriesSet) close() (err error) {
	for _, s := range set.series {
		for _, file := range s.files() {
			err = errors.Join(err, file.close())
		}
	}
	return err
}

// validateSeries checks the append-only key ranges in Options.Series, each of which is identified by the first byte of
// its keys. Prefix 255 is not allowed, because a scan of a series needs an upper bound of one byte.
func validateSeries(list []store.Series) error {
	for i, s := range list {
		repeated := slices.ContainsFunc(list[:i], func(o store.Series) bool { return o.Prefix == s.Prefix })
		switch {
		case s.Prefix == math.MaxUint8 || repeated:
			return fmt.Errorf("option Series: prefix %d must be there once and be below 255", s.Prefix)
		case s.ValueBytes < 0 || s.ValueBytes > store.ValueBytesMax:
			return fmt.Errorf("option Series: values of %d bytes, at most %d", s.ValueBytes, store.ValueBytesMax)
		}
	}
	return nil
}
