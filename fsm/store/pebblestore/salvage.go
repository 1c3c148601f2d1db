package pebblestore

import (
	"errors"
	"io/fs"
	"iter"
	"log/slog"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/bizra/bizra/fsm/store"
)

// Salvage returns the values that the files of a series hold, in order, and nil for each that cannot be read. It needs
// no other file of the store, so it works if [Open] fails, and it changes nothing. The values of the series must vary
// in length. Each is valid until the next one is yielded.
//
// Only Pebble knows the numbers of the records. The first values may have been cut, and the last ones never flushed.
func Salvage(dir string, spec store.Series) (iter.Seq[[]byte], error) {
	names, err := vfs.Default.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	slices.Sort(names)

	return func(yield func([]byte) bool) {
		set := newSalvageSet(dir, spec)
		defer set.close()

		s := set.series[0]
		indexStart, indexEnd := s.index.listSegments(names)
		_, valuesEnd := s.values.listSegments(names)

		var value []byte
		last := indexEnd/indexRecordBytes - 1
		for n := indexStart / indexRecordBytes; n <= last; n++ {
			value, _ = s.readValue(s.directReaders(), value[:0], n)
			if !yield(value) {
				return
			}
		}

		// If values follow the last indexed one, the index has lost its end.
		offset, length, err := s.locateRecord(s.directReaders(), max(last, 0))
		if err == nil && offset+length < valuesEnd {
			yield(nil)
		}
	}, nil
}

// SalvageAt is [Salvage] for some positions in a series whose values have a fixed length. A position is the record's
// number if the series began with record 0.
func SalvageAt(dir string, spec store.Series, positions []int64) ([][]byte, error) {
	names, err := vfs.Default.List(dir)
	if err != nil {
		return nil, err
	}
	slices.Sort(names)

	set := newSalvageSet(dir, spec)
	defer set.close()
	s := set.series[0]
	s.values.listSegments(names)

	values := make([][]byte, len(positions))
	for i, position := range positions {
		if values[i], err = s.readValue(s.directReaders(), nil, position); err != nil {
			return nil, err
		}
	}
	return values, nil
}

func newSalvageSet(dir string, spec store.Series) *seriesSet {
	health := &healthMonitor{log: slog.New(slog.DiscardHandler), onFatal: func(error) {}, failed: make(chan struct{})}
	return newSeriesSet(vfs.Default, dir, health, []store.Series{spec}, 0)
}

// listSegments initializes f with the segment files among the sorted names, even if some are missing or too short. It
// returns the offsets at which their bytes begin and end.
func (f *segmentedFile) listSegments(names []string) (start, end int64) {
	for _, name := range names {
		suffix, isOwn := strings.CutPrefix(name, f.fs.PathBase(f.pathPrefix))
		seg, isSegment := parseSegment(suffix)
		_, hasPackedCopy := slices.BinarySearch(names, name+packedSuffix)
		if !isOwn || !isSegment || hasPackedCopy {
			continue
		}

		f.segments = append(f.segments, seg)
		start, end = f.segments[0].start, seg.end
		if info, err := f.fs.Stat(f.segmentPath(seg)); err == nil && !seg.packed {
			end = seg.start + info.Size()
		}
	}
	return start, end
}
