package attachmentstore

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"sync"
)

const (
	groupEntries = 64        // consecutive entries that share a list of spans; one for each bit of [span.entries]
	spanBytesMax = 8 << 10   // of a span with several records
	readBytes    = 128 << 10 // of adjacent spans that are read together
)

// index maps ledger entries to the locations of their records. The entry ranges in the segment names are not enough for
// that, because pruning moves the attachments of memories, and a snapshot can bring old ones. Any number of segments
// can then cover one entry.
//
// The index is in memory, and is built lazily. Each part of a segment is read once, when a lookup first needs it.
type index struct {
	mu           sync.Mutex       // taken before Store.mu
	spans        map[int64][]span // by group
	indexedBytes map[uint32]int64 // by segment: the bytes that are indexed
}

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
func (x *index) locationsOf(entry int64) []Location {
	return x.appendLocations(nil, entry/groupEntries, entryBit(entry))
}

// appendLocations is [index.locationsOf] for several entries of a group, given as a bitmap.
func (x *index) appendLocations(locations []Location, group int64, entries uint64) []Location {
	x.mu.Lock()
	defer x.mu.Unlock()

	for _, sp := range x.spans[group] {
		if sp.entries&entries != 0 {
			locations = append(locations, sp.Location)
		}
	}
	return locations
}

// indexEntries reads the parts of segments that are not indexed yet and may have records of the ledger entries from
// first to last, and adds them to the in-memory index, which is built lazily in this way. If a segment is damaged, it
// indexes the others, and returns [ErrDamaged].
func (s *Store) indexEntries(first, last int64) (damage error) {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	for number, end := range s.unindexedSegments(first, last) {
		start := s.index.indexedBytes[number]
		err := s.withSegmentFile(number, os.O_RDONLY, func(file *os.File) error {
			// The index ends at a damaged header, so every lookup in this segment fails again.
			return scanRecords(file, start, end, func(offset int64, rec *parsedRecord) (isDamaged bool) {
				//nolint:gosec // a segment is far below 4 GiB
				s.index.add(rec.entry, Location{Segment: number, Offset: uint32(offset), Length: uint32(rec.size)})
				s.index.indexedBytes[number] = offset + int64(rec.size)
				return false
			})
		})
		if ignoreDamage(err) != nil {
			return fmt.Errorf("index attachments: %w", err)
		}
		damage = cmp.Or(damage, err)
	}
	return damage
}

// unindexedSegments returns the segments that may have entries from first to last, and are not fully indexed. It maps
// each segment's number to the offset up to which it may be read. The caller must hold index.mu.
func (s *Store) unindexedSegments(first, last int64) map[uint32]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()

	ends := map[uint32]int64{}
	for _, seg := range s.segments {
		overlaps := seg.first <= last && seg.last >= first
		if overlaps && s.index.indexedBytes[seg.number] < seg.size {
			ends[seg.number] = seg.size // beyond that, the active file may soon have a partly written block
		}
	}
	return ends
}

// forEachRecordAt calls visit once for each record at the given locations, in the order in which they were written. It
// reorders locations. It continues after a damaged record, and then returns [ErrDamaged].
func (s *Store) forEachRecordAt(locations []Location, visit func(rec *parsedRecord) (isDamaged bool)) (damage error) {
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
		count := 1
		for count < len(locations) && locations[count].Segment == number {
			count++
		}

		err := s.withSegmentFile(number, os.O_RDONLY, func(file *os.File) (err error) {
			for _, at := range joinAdjacent(locations[:count]) {
				start := int64(at.Offset)
				found := scanRecords(file, start, start+int64(at.Length), func(_ int64, rec *parsedRecord) bool {
					return visit(rec)
				})
				err = cmp.Or(err, found)
			}
			return err
		})
		if ignoreDamage(err) != nil {
			return fmt.Errorf("read attachments: %w", err)
		}

		damage = cmp.Or(damage, err)
		locations = locations[count:]
	}
	return damage
}

// joinAdjacent joins sorted locations of one segment that follow each other, so that one read gets them.
func joinAdjacent(locations []Location) (joined []Location) {
	for _, at := range locations {
		last := len(joined) - 1
		isAdjacent := last >= 0 && joined[last].Offset+joined[last].Length == at.Offset
		if isAdjacent && joined[last].Length+at.Length <= readBytes {
			joined[last].Length += at.Length
		} else {
			joined = append(joined, at)
		}
	}
	return joined
}
