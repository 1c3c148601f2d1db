package attachmentstore

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/bizra/bizra/protocol/entry"
)

// Reader reads the finalized segments of a store that another process writes, such as that of an archive. Unlike
// [Open], it changes nothing. It skips damaged records, because a backup is audited for those, and its repair adds a
// second copy.
type Reader struct {
	dir      string
	segments []*segment // by first entry
	erased   *entry.ErasureSet
}

// NewReader returns a Reader for the attachments in dir, where another process may be writing. It reads only the
// segments that are finalized now. It omits the attachments that the ledger's erasures cover, because the writer may
// not have overwritten them yet.
func NewReader(dir string, erasures []entry.Erasure) (*Reader, error) {
	files, err := readDir(dir)
	if err != nil {
		return nil, fmt.Errorf("read attachments: %w", err)
	}

	reader := &Reader{dir: dir, erased: entry.NewErasureSet(erasures)}
	for _, file := range files {
		if seg, ok := parseSegmentName(file.Name()); ok && seg.finalized {
			reader.segments = append(reader.segments, seg)
		}
	}
	slices.SortStableFunc(reader.segments, func(a, b *segment) int { return cmp.Compare(a.first, b.first) })
	return reader, nil
}

// NewStoppedReader is [NewReader] for a store that no process has open. It also reads the segment that a killed process
// has left unfinalized.
func NewStoppedReader(dir string) (*Reader, error) {
	reader, err := NewReader(dir, nil)
	if err != nil {
		return nil, err
	}

	files, err := readDir(dir)
	if err != nil {
		return nil, fmt.Errorf("read attachments: %w", err)
	}
	for _, file := range files {
		if seg, ok := parseSegmentName(file.Name()); ok && !seg.finalized {
			// The name of an unfinalized segment has no entry range, so it may contain any entry.
			seg.last = math.MaxInt64
			reader.segments = append(reader.segments, seg)
		}
	}
	return reader, nil
}

// ReadRange returns the attachments of the ledger entries from first to last, sorted by entry. Once their texts reach
// bytesMax, it stops at the end of an entry. next is the first entry that it has not returned. It holds one segment in
// memory at a time.
func (r *Reader) ReadRange(first, last, bytesMax int64) (records []Record, next int64, err error) {
	next = last + 1
	for _, seg := range r.segments {
		if seg.first >= next || seg.last < first {
			continue
		}

		content, err := os.ReadFile(filepath.Join(r.dir, seg.name()))
		if err != nil {
			return nil, 0, fmt.Errorf("read attachments: %w", err)
		}

		forEachRecord(content, func(_ int, rec *parsedRecord) {
			if rec.entry >= first && rec.entry < next && !rec.isCoveredBy(r.erased) && rec.isIntact() {
				records = append(records, rec.toRecord())
			}
		})

		// Limit after each segment. That lowers next, so that later segments may be skipped.
		records, next = sortAndLimit(records, next, bytesMax)
	}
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

// FirstEntry returns the lowest ledger entry in a finalized segment, given its file name.
func FirstEntry(name string) int64 {
	seg, _ := parseSegmentName(name)
	return seg.first
}
