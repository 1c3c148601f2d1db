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
	// A new segment has this share of the bytes that the file holds.
	segmentShareOfHeld = 128
	// It has at least this share of the unsynced bytes, because each segment of a burst costs an open file and a sync.
	segmentShareOfUnsynced = 8

	segmentNameFormat = "%015d-%015d"
	packedSuffix      = ".packed"
	packingSuffix     = ".packing"
)

// segment is the part start ≤ offset < end of a file. Its name on disk says all of this.
type segment struct {
	start, end int64
	packed     bool
}

func (g segment) size() int64 { return g.end - g.start }

// suffix is what follows the file's name in the segment's name.
func (g segment) suffix() string {
	suffix := fmt.Sprintf(segmentNameFormat, g.start, g.end)
	if g.packed {
		suffix += packedSuffix
	}
	return suffix
}

// parseSegment is the inverse of suffix.
func parseSegment(suffix string) (g segment, ok bool) {
	g.packed = strings.HasSuffix(suffix, packedSuffix)
	_, err := fmt.Sscanf(suffix, "%d-%d", &g.start, &g.end)
	inRange := g.start >= 0 && g.start < g.end && g.size() <= segmentBytesMax
	return g, err == nil && inRange && g.suffix() == suffix
}

// segmentSize returns the size of the next segment of a file.
func segmentSize(held, unsynced int64) int64 {
	return min(max(held/segmentShareOfHeld, unsynced/segmentShareOfUnsynced, segmentBytesMin), segmentBytesMax)
}

func (s *segments) name(g segment) string { return s.path + g.suffix() }

// search returns the position in the list of the first segment that ends after offset. The caller holds mu.
func (s *segments) search(offset int64) int {
	at, _ := slices.BinarySearchFunc(s.list, offset, func(g segment, offset int64) int {
		return cmp.Compare(g.end-1, offset)
	})
	return at
}

// find returns the segment that has offset. The caller holds mu.
func (s *segments) find(offset int64) (segment, error) {
	at := s.search(offset)
	if at == len(s.list) || s.list[at].start > offset {
		return segment{}, s.missing(offset)
	}
	return s.list[at], nil
}

func (s *segments) missing(offset int64) error {
	return s.health.damaged("the file %s* containing byte %d is missing", s.path, offset)
}

// start finds the segments with the bytes from ≤ offset < length among the sorted names of the store's directory. The
// last one may be longer after a crash; the rest is then overwritten. It returns the paths of the file's other
// segments, which a crash has left: those that were cut, not flushed, or not completely packed.
func (s *segments) start(names []string, from, length int64) (leftovers []string, err error) {
	for _, name := range names {
		suffix, ok := strings.CutPrefix(name, s.fs.PathBase(s.path))
		if !ok {
			continue
		}

		g, ok := parseSegment(suffix)
		if !ok || g.end <= from || g.start >= length {
			leftovers = append(leftovers, s.path+suffix)
			continue
		}
		if g.start > from || (len(s.list) > 0 && g.start != from) {
			return nil, s.missing(from)
		}
		if err := s.checkLength(g, length); err != nil {
			return nil, err
		}

		s.list = append(s.list, g)
		from = g.end
	}

	if from < length {
		return nil, s.missing(from)
	}
	s.length.Store(length)
	s.synced.Store(length)
	return leftovers, nil
}

// checkLength checks that a segment has its part of a file of this length.
func (s *segments) checkLength(g segment, length int64) error {
	if g.packed && g.end > length {
		return s.health.damaged("file %s is packed but not full", s.name(g))
	}
	if g.packed {
		return nil
	}

	info, err := s.fs.Stat(s.name(g))
	if err != nil {
		return err
	}
	if want := min(g.end, length) - g.start; info.Size() < want {
		return s.health.damaged("file %s has %d bytes of %d", s.name(g), info.Size(), want)
	}
	return nil
}
