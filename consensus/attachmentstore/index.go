package attachmentstore

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"sync"
)

const (
	groupEntries = 64      // consecutive entries that share a list of spans; one for each bit of [span.entries]
	spanBytesMax = 8 << 10 // of a span with several records
)

// index maps ledger entries to the locations of their records. The entry ranges in the segment names are not enough for
// that, because pruning moves the attachments of memories, and a snapshot can bring old ones. Any number of segments
// can then cover one entry.
//
// The index is in memory, and is built lazily. Each part of a segment is read once, when a lookup first needs it.
type index struct {
	mu           sync.Mutex       // taken before Store.mu
	spans        map[int64][]span // by group
	indexedBytes map[uint32]int64 // by segment: the bytes that are indexed, or wholeSegment
}

const wholeSegment = math.MaxInt64

// span is a run of records in a segment whose entries are in one group. A span for each record would take too much
// memory, because most attachments are short.
type span struct {
	Location
	entries uint64 // bitmap of the group's entries that have a record here; see entryBit
}

// entryBit returns the bit that stands for a ledger entry within its group.
func entryBit(entry int64) uint64 { return 1 << (entry % groupEntries) }

// add indexes one record of a ledger entry. To save memory, the index stores spans, runs of adjacent records, for each
// group of consecutive entries. add extends the group's last span if the record directly follows it, and otherwise
// starts a new one. The caller must hold mu.
func (x *index) add(entry int64, location Location) {
	group := entry / groupEntries
	spans := x.spans[group]

	if len(spans) > 0 {
		last := &spans[len(spans)-1]
		adjoins := last.Segment == location.Segment && last.Offset+last.Length == location.Offset
		if adjoins && last.Length+location.Length <= spanBytesMax {
			last.Length += location.Length
			last.entries |= entryBit(entry)
			return
		}
	}

	x.spans[group] = append(spans, span{Location: location, entries: entryBit(entry)})
}

// locationsOf returns the locations of the spans, runs of adjacent records, that have a record of a ledger entry. They
// may also contain records of other entries. Call [Store.indexEntries] first.
func (x *index) locationsOf(entry int64) (locations []Location) {
	x.mu.Lock()
	defer x.mu.Unlock()

	for _, sp := range x.spans[entry/groupEntries] {
		if sp.entries&entryBit(entry) != 0 {
			locations = append(locations, sp.Location)
		}
	}
	return locations
}

// indexEntries reads the parts of segments that are not indexed yet and may have records of the ledger entries from
// first to last, and adds them to the in-memory index, which is built lazily in this way.
func (s *Store) indexEntries(first, last int64) error {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	for number, end := range s.unindexedSegments(first, last) {
		start := s.index.indexedBytes[number]
		err := s.withSegmentFile(number, func(file *os.File, size int64) error {
			rest, err := readAt(file, start, max(0, min(end, size)-start))
			forEachRecord(rest, func(at int, rec *parsedRecord) {
				//nolint:gosec // a segment is far below 4 GiB
				offset, length := uint32(start)+uint32(at), uint32(rec.size)
				s.index.add(rec.entry, Location{Segment: number, Offset: offset, Length: length})
			})
			return err
		})
		if err != nil {
			return fmt.Errorf("index attachments: %w", err)
		}

		s.index.indexedBytes[number] = end
	}
	return nil
}

// unindexedSegments returns the segments that may have entries from first to last, and are not fully indexed. It maps
// each segment's number to the offset up to which it may be read. The caller must hold index.mu.
func (s *Store) unindexedSegments(first, last int64) map[uint32]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()

	ends := map[uint32]int64{}
	for _, seg := range s.segments {
		end := int64(wholeSegment)
		if !seg.sealed {
			end = s.activeSize // beyond that, the file may soon have a partly written block
		}

		overlaps := seg.first <= last && seg.last >= first
		if overlaps && s.index.indexedBytes[seg.number] < end {
			ends[seg.number] = end
		}
	}
	return ends
}

// forEachRecordAt calls visit once for each record at the given locations, in the order in which they were written. It
// reorders locations.
func (s *Store) forEachRecordAt(locations []Location, visit func(rec *parsedRecord)) error {
	// The index extends a location when an adjacent record is appended, so two lookups may return it with different
	// lengths. Keep only the longest at each offset.
	slices.SortFunc(locations, func(a, b Location) int {
		longestFirst := cmp.Compare(b.Length, a.Length)
		return cmp.Or(cmp.Compare(a.Segment, b.Segment), cmp.Compare(a.Offset, b.Offset), longestFirst)
	})
	locations = slices.CompactFunc(locations, func(a, b Location) bool {
		return a.Segment == b.Segment && a.Offset == b.Offset
	})

	// Open each segment once, for all of its locations.
	for len(locations) > 0 {
		number := locations[0].Segment
		err := s.withSegmentFile(number, func(file *os.File, _ int64) error {
			for len(locations) > 0 && locations[0].Segment == number {
				records, err := readAt(file, int64(locations[0].Offset), int64(locations[0].Length))
				if err != nil {
					return err
				}

				forEachRecord(records, func(_ int, rec *parsedRecord) { visit(rec) })
				locations = locations[1:]
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("read attachments: %w", err)
		}
	}
	return nil
}

// readAt reads length bytes of a file at offset. It returns fewer if the file ends earlier.
func readAt(file *os.File, offset, length int64) ([]byte, error) {
	part := make([]byte, length)
	n, err := file.ReadAt(part, offset)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return part[:n], nil
}
