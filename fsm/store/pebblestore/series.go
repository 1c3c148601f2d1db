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
	fs           vfs.FS
	dir          string
	health       *health
	list         []store.Series
	each         []*series
	sorted       []int // positions in list, by prefix
	segmentBytes int64

	syncing sync.Mutex
}

func newAllSeries(fs vfs.FS, dir string, h *health, list []store.Series, segmentBytes int64) *allSeries {
	a := &allSeries{fs: fs, dir: dir, health: h, list: list, segmentBytes: segmentBytes}
	for _, l := range list {
		file := func(what string) segments {
			return segments{
				fs:      fs,
				health:  h,
				path:    fs.PathJoin(dir, fmt.Sprintf("series-%02x-%s", l.Prefix, what)),
				size:    segmentBytes,
				reading: map[int64]vfs.File{},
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

// locate returns the offset and the length of record n in the file of values.
func (s *series) locate(from source, n uint64) (offset, length int64, err error) {
	if s.index == nil {
		length = int64(s.ValueBytes + checksumBytes)
		return int64(n) * length, length, nil //nolint:gosec // n is below the number of records
	}

	buffer, ok := s.buffers.Get().(*[indexRecordBytes]byte)
	if !ok {
		buffer = new([indexRecordBytes]byte)
	}
	defer s.buffers.Put(buffer)

	entry, err := s.index.record(from.index, buffer[:0], int64(n)*indexRecordBytes, indexRecordBytes) //nolint:gosec // as above
	if err != nil {
		return 0, 0, err
	}

	start := binary.BigEndian.Uint64(entry)
	length = int64(binary.BigEndian.Uint32(entry[8:]))

	// The file may come from another voter, which can forge checksums.
	if start > math.MaxInt64/2 || length < checksumBytes || length > store.ValueBytesMax+checksumBytes {
		return 0, 0, s.health.damaged("the index of series %q has %d bytes at %d for record %d",
			s.Prefix, length, start, n)
	}
	return int64(start), length, nil
}

// read appends the value of record n, which must exist, to b.
func (s *series) read(from source, b []byte, n uint64) ([]byte, error) {
	offset, length, err := s.locate(from, n)
	if err != nil {
		return nil, err
	}
	return s.values.record(from.values, b, offset, length)
}

// get reads a key of the series at a position in the list. counts has the number of records of each series.
func (a *allSeries) get(at int, key []byte, counts []uint64) ([]byte, error) {
	n, ok := a.list[at].Number(key)
	if !ok || n >= counts[at] {
		return nil, store.ErrNotFound
	}
	return a.each[at].read(a.each[at].direct(), nil, n)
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

// start sets the number of records.
func (s *series) start(count uint64) error {
	if count > math.MaxInt64/(store.ValueBytesMax+checksumBytes) {
		return s.health.damaged("series %q has %d records", s.Prefix, count)
	}
	if s.index != nil {
		if err := s.index.start(int64(count) * indexRecordBytes); err != nil {
			return err
		}
	}

	if count == 0 {
		return s.values.start(0)
	}

	offset, length, err := s.locate(s.direct(), count-1)
	if err != nil {
		return err
	}
	return s.values.start(offset + length)
}

// append writes the records that belong to series to their files. It returns the number of bytes.
func (a *allSeries) append(writes []store.Write) (appended int64, err error) {
	for i := range writes {
		if at := store.FindSeries(a.list, writes[i].Key); at >= 0 {
			a.each[at].add(writes[i].Value)
		}
	}
	for _, s := range a.each {
		appended += int64(len(s.pendingValues) + len(s.pendingIndex))
		err = errors.Join(err, s.flush())
	}
	return appended, err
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

// start sets the number of records of each series.
func (a *allSeries) start(counts []uint64) error {
	for i, s := range a.each {
		if err := s.start(counts[i]); err != nil { //nolint:gosec // there is one count for each
			return err
		}
	}
	return nil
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

// countsKey is the key of a record in Pebble with the number of records of each series, 8 bytes each. It is the prefix
// of the first series, which readers of the store never look up in Pebble.
func (a *allSeries) countsKey() []byte { return []byte{a.list[0].Prefix} }

func encodeCounts(counts []uint64) []byte {
	b := make([]byte, 0, 8*len(counts))
	for _, n := range counts {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	return b
}

func (a *allSeries) decodeCounts(b []byte) ([]uint64, error) {
	if len(b) != 8*len(a.list) {
		return nil, a.health.damaged("the number of records of %d series takes %d bytes", len(a.list), len(b))
	}
	counts := make([]uint64, 0, len(a.list))
	for ; len(b) > 0; b = b[8:] {
		counts = append(counts, binary.BigEndian.Uint64(b))
	}
	return counts, nil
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
