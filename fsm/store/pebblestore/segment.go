package pebblestore

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// A file is packed and deleted in whole segments, so a small file needs small segments. A large one needs large
// segments, or it would have millions.
const (
	segmentBytesMin, segmentBytesMax = 256 << 10, 64 << 20
	// A new segment has 1/retainedBytesDivisor of the bytes that the file retains.
	retainedBytesDivisor = 128
	// It has at least 1/unsyncedBytesDivisor of the unsynced bytes, because each segment of a burst costs an open file
	// and a sync.
	unsyncedBytesDivisor = 2

	segmentNameFormat = "%015d-%015d"
	packedSuffix      = ".packed"
	packingSuffix     = ".packing"
)

// segment is the byte range start ≤ offset < end of a segmentedFile. Its file name encodes all of its fields.
type segment struct {
	start, end int64
	packed     bool
}

func (seg segment) size() int64 { return seg.end - seg.start }

// suffix returns the end of the segment's file name: its byte range, and ".packed" if it is compressed.
func (seg segment) suffix() string {
	suffix := fmt.Sprintf(segmentNameFormat, seg.start, seg.end)
	if seg.packed {
		suffix += packedSuffix
	}
	return suffix
}

// parseSegment parses the end of a segment's file name: its byte range in the whole file, and whether it is packed
// (compressed). It is the inverse of [segment.suffix]. ok is false for any other string, or for an invalid range.
func parseSegment(suffix string) (seg segment, ok bool) {
	seg.packed = strings.HasSuffix(suffix, packedSuffix)
	_, err := fmt.Sscanf(suffix, "%d-%d", &seg.start, &seg.end)
	inRange := seg.start >= 0 && seg.start < seg.end && seg.size() <= segmentBytesMax
	return seg, err == nil && inRange && seg.suffix() == suffix
}

// nextSegmentSize returns the size of the next segment of an append-only file. Files are compressed and deleted in
// whole segments, so it grows with the bytes that the file retains. It also grows with the bytes not yet synced,
// because each segment of a burst costs an open file and a sync.
func nextSegmentSize(retainedBytes, unsyncedBytes int64) int64 {
	return min(max(retainedBytes/retainedBytesDivisor, unsyncedBytes/unsyncedBytesDivisor, segmentBytesMin),
		segmentBytesMax)
}

func (f *segmentedFile) segmentPath(seg segment) string { return f.pathPrefix + seg.suffix() }

// searchSegment returns the index in f.segments of the first segment that ends after offset, or len(f.segments). The
// caller must hold mu.
func (f *segmentedFile) searchSegment(offset int64) int {
	at, _ := slices.BinarySearchFunc(f.segments, offset, func(seg segment, offset int64) int {
		return cmp.Compare(seg.end-1, offset)
	})
	return at
}

// findSegment returns the segment that contains offset. If there is none, it fails the store. The caller must hold mu.
func (f *segmentedFile) findSegment(offset int64) (segment, error) {
	at := f.searchSegment(offset)
	if at == len(f.segments) || f.segments[at].start > offset {
		return segment{}, f.failMissing(offset)
	}
	return f.segments[at], nil
}

// failMissing fails the store because no segment contains offset, and returns the error.
func (f *segmentedFile) failMissing(offset int64) error {
	return f.health.failDamaged("the file %s* containing byte %d is missing", f.pathPrefix, offset)
}

// loadSegments initializes f with the segment files that cover from ≤ offset < length. names is the sorted listing of
// the store's directory. If a segment is missing or too short, it fails the store. The last one may be longer after a
// crash; later appends overwrite the excess.
//
// It returns the paths of the file's other segments, which a crash has left behind: those that were truncated away,
// never flushed, not completely compressed, or replaced by their compressed copy.
func (f *segmentedFile) loadSegments(names []string, from, length int64) (leftovers []string, err error) {
	for _, name := range names {
		suffix, ok := strings.CutPrefix(name, f.fs.PathBase(f.pathPrefix))
		if !ok {
			continue
		}

		seg, ok := parseSegment(suffix)

		// A packed copy is synced before it gets its name. A plain file beside it may have been deleted already, and
		// a power failure can bring that back with its blocks discarded.
		_, hasPackedCopy := slices.BinarySearch(names, name+packedSuffix)
		if !ok || hasPackedCopy || seg.end <= from || seg.start >= length {
			leftovers = append(leftovers, f.pathPrefix+suffix)
			continue
		}

		// Only the first segment may start before from. The others must follow without a gap or overlap.
		if seg.start > from || (len(f.segments) > 0 && seg.start != from) {
			return nil, f.failMissing(from)
		}
		if err := f.checkSegmentLength(seg, length); err != nil {
			return nil, err
		}

		f.segments = append(f.segments, seg)
		from = seg.end
	}

	if from < length {
		return nil, f.failMissing(from)
	}
	f.length.Store(length)
	f.syncedLength.Store(length)
	return leftovers, nil
}

// checkSegmentLength checks that seg's file on disk holds its share of a segmentedFile of the given length. A packed
// (compressed) segment must be full, and a plain one must not be too short. Otherwise it fails the store.
func (f *segmentedFile) checkSegmentLength(seg segment, length int64) error {
	if seg.packed && seg.end > length {
		return f.health.failDamaged("file %s is packed but not full", f.segmentPath(seg))
	}
	if seg.packed {
		return nil
	}

	info, err := f.fs.Stat(f.segmentPath(seg))
	if err != nil {
		return err
	}
	if want := min(seg.end, length) - seg.start; info.Size() < want {
		return f.health.failDamaged("file %s has %d bytes of %d", f.segmentPath(seg), info.Size(), want)
	}
	return nil
}
