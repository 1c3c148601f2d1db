package pebblestore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/merkle"
)

const (
	// An index entry has the offset of a record in the file of values, and its length there.
	indexEntryBytes  = 8 + 4
	indexRecordBytes = indexEntryBytes + checksumBytes
	// pendingKeptMax is the most memory that a series keeps between two commits.
	pendingKeptMax = 1 << 20
)

// series has the files of one series. One file has the records, each with its checksum. If their lengths differ,
// another file is an index of them.
type series struct {
	store.Series
	health  *health
	values  segments
	index   *segments // nil if all values have the same length
	buffers sync.Pool // for reading index records

	pendingValues, pendingIndex []byte // appended by the current commit
}

// allSeries has all series of a store.
type allSeries struct {
	fs     vfs.FS
	dir    string
	health *health
	list   []store.Series
	each   []*series
	sorted []int // positions in list, by prefix

	syncing sync.Mutex
}

func newAllSeries(fs vfs.FS, dir string, h *health, list []store.Series, segmentBytes int64) *allSeries {
	a := &allSeries{fs: fs, dir: dir, health: h, list: list}
	for _, l := range list {
		file := func(what string) segments {
			return segments{
				fs:        fs,
				health:    h,
				path:      fs.PathJoin(dir, fmt.Sprintf("series-%02x-%s.", l.Prefix, what)),
				frames:    newFrames(),
				fixedSize: segmentBytes,
				reading:   map[segment]vfs.File{},
			}
		}

		s := &series{Series: l, health: h, values: file("values")}
		if l.ValueBytes == 0 {
			index := file("index")
			s.index = &index
		}
		a.sorted = append(a.sorted, len(a.each))
		a.each = append(a.each, s)
	}

	slices.SortFunc(a.sorted, func(i, j int) int { return int(list[i].Prefix) - int(list[j].Prefix) })
	return a
}

func (s *series) files() []*segments {
	if s.index == nil {
		return []*segments{&s.values}
	}
	return []*segments{&s.values, s.index}
}

// source reads the files of a series.
type source struct{ values, index reader }

func (s *series) direct() source { return source{&s.values, s.index} }

// locate returns the offset and the length of the record at position n in the file of values.
func (s *series) locate(from source, n int64) (offset, length int64, err error) {
	if s.index == nil {
		length = int64(s.ValueBytes + checksumBytes)
		return n * length, length, nil
	}

	buffer, ok := s.buffers.Get().(*[indexRecordBytes]byte)
	if !ok {
		buffer = new([indexRecordBytes]byte)
	}
	defer s.buffers.Put(buffer)

	entry, err := s.index.record(from.index, buffer[:0], n*indexRecordBytes, indexRecordBytes)
	if err != nil {
		return 0, 0, err
	}

	start := binary.BigEndian.Uint64(entry)
	length = int64(binary.BigEndian.Uint32(entry[8:]))

	// The file may come from another voter, which can forge checksums.
	if start > fileBytesMax || length < checksumBytes || length > store.ValueBytesMax+checksumBytes {
		return 0, 0, s.health.damaged("the index of series %q has %d bytes at %d for record %d",
			s.Prefix, length, start, n)
	}
	return int64(start), length, nil
}

// read appends the value of the record at position n, which must exist, to b.
func (s *series) read(from source, b []byte, n int64) ([]byte, error) {
	offset, length, err := s.locate(from, n)
	if err != nil {
		return nil, err
	}
	return s.values.record(from.values, b, offset, length)
}

// get reads a key of the series at a position in the list.
func (a *allSeries) get(at int, key []byte, e extent) ([]byte, error) {
	n, ok := a.list[at].Number(key)
	if !ok || n >= e.End {
		return nil, store.ErrNotFound
	}
	if n < e.First {
		return nil, merkle.ErrPruned
	}
	return a.each[at].read(a.each[at].direct(), nil, e.position(n))
}

func (s *series) add(value []byte) {
	if s.index != nil {
		var entry [indexEntryBytes]byte
		offset := uint64(s.values.length.Load()) + uint64(len(s.pendingValues)) //nolint:gosec // a length
		binary.BigEndian.PutUint64(entry[:], offset)
		length := uint32(len(value) + checksumBytes) //nolint:gosec // at most store.ValueBytesMax
		binary.BigEndian.PutUint32(entry[8:], length)
		s.pendingIndex = appendRecord(s.pendingIndex, entry[:])
	}
	s.pendingValues = appendRecord(s.pendingValues, value)
}

// flush writes the added records to the files.
func (s *series) flush() error {
	err := s.values.append(s.pendingValues)
	if err == nil && s.index != nil {
		err = s.index.append(s.pendingIndex)
	}
	s.pendingValues = emptied(s.pendingValues)
	s.pendingIndex = emptied(s.pendingIndex)
	return err
}

func emptied(b []byte) []byte {
	if cap(b) > pendingKeptMax {
		return nil
	}
	return b[:0]
}

// start finds the segments of an extent, see [segments.start].
func (s *series) start(names []string, e extent) (leftovers []string, err error) {
	if s.index != nil {
		leftovers, err = s.index.start(names, e.position(e.First)*indexRecordBytes, e.position(e.End)*indexRecordBytes)
		if err != nil {
			return nil, err
		}
	}

	// With a forged length, the next commit would overwrite records.
	if s.index == nil || e.First < e.End {
		offset, length, err := s.locate(s.direct(), e.position(e.End)-1)
		if err != nil {
			return nil, err
		}
		if offset+length != e.length {
			return nil, s.health.damaged("series %q ends at byte %d, not at %d", s.Prefix, offset+length, e.length)
		}
	}

	from, err := s.offsetOf(e, e.First)
	if err != nil {
		return nil, err
	}
	more, err := s.values.start(names, from, e.length)
	return append(leftovers, more...), err
}

// offsetOf returns where record n begins in the file of values. n may be the end of the extent.
func (s *series) offsetOf(e extent, n uint64) (int64, error) {
	switch n {
	case e.End:
		return e.length, nil
	case e.origin:
		return 0, nil
	}
	offset, _, err := s.locate(s.direct(), e.position(n))
	return offset, err
}

// removeBefore deletes the segments that have only records before n.
func (s *series) removeBefore(e extent, n uint64) error {
	offset, err := s.offsetOf(e, n)
	if err == nil {
		err = s.values.removeBefore(offset)
	}
	if err == nil && s.index != nil {
		err = s.index.removeBefore(e.position(n) * indexRecordBytes)
	}
	return err
}

// append writes the records that belong to series to their files. spans are those after the writes. It returns the new
// extents and the number of bytes.
func (a *allSeries) append(
	before extents, spans []store.Span, writes []store.Write,
) (after extents, appended int64, err error) {
	after = slices.Clone(before)
	for i := range writes {
		if at := store.FindSeries(a.list, writes[i].Key); at >= 0 && !writes[i].Cut {
			a.each[at].add(writes[i].Value)
			after[at].End++
		}
	}

	for i, s := range a.each {
		appended += int64(len(s.pendingValues) + len(s.pendingIndex))
		err = errors.Join(err, s.flush())

		// The records that a cut of a new series skips take no room in the files.
		skipped := spans[i].End - after[i].End
		after[i] = extent{Span: spans[i], origin: before[i].origin + skipped, length: s.values.length.Load()}
	}
	return after, appended, err
}

// sync makes everything durable that was written before the call.
func (a *allSeries) sync() error {
	a.syncing.Lock()
	defer a.syncing.Unlock()

	wrote := false
	for _, s := range a.each {
		for _, file := range s.files() {
			synced, err := file.sync()
			if err != nil {
				return err
			}
			wrote = wrote || synced
		}
	}

	if !wrote {
		return nil
	}
	return syncDir(a.fs, a.dir)
}

// start finds the segments of each series, see [segments.start].
func (a *allSeries) start(list extents) (leftovers []string, err error) {
	names, err := a.fs.List(a.dir)
	if err != nil {
		return nil, err
	}
	slices.Sort(names)

	for i, e := range list {
		more, err := a.each[i].start(names, e)
		if err != nil {
			return nil, err
		}
		leftovers = append(leftovers, more...)
	}
	return leftovers, nil
}

// lengths returns the length of each file.
func (a *allSeries) lengths() (list []int64) {
	for _, s := range a.each {
		for _, file := range s.files() {
			list = append(list, file.length.Load())
		}
	}
	return list
}

// checkpoint copies the files into dir, which has a checkpoint of Pebble. That checkpoint must count all records that
// the files had at lengths. A store that opens the copy appends after the last counted record, so this position must
// not be in a shared segment.
func (a *allSeries) checkpoint(dir string, lengths []int64) error {
	for _, s := range a.each {
		for _, file := range s.files() {
			if err := file.checkpoint(dir, lengths[0]); err != nil {
				return err
			}
			lengths = lengths[1:]
		}
	}
	return syncDir(a.fs, dir)
}

func (a *allSeries) close() (err error) {
	for _, s := range a.each {
		for _, file := range s.files() {
			err = errors.Join(err, file.close())
		}
	}
	return err
}

// validateSeries checks Options.Series. Prefix 255 is not allowed, because a scan of a series needs an upper bound of
// one byte.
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
