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

// Reader reads the sealed files of a store that another process writes, such as that of an archive. Unlike [Open], it
// changes nothing.
type Reader struct {
	dir      string
	segments []*segment // by first entry
	erased   *erasureSet
}

// NewReader lists the files in a directory. The reader leaves out the attachments that the erasures name, because the
// writer may not have overwritten them yet.
func NewReader(dir string, erasures []entry.Erasure) (*Reader, error) {
	files, err := readDir(dir)
	if err != nil {
		return nil, fmt.Errorf("read attachments: %w", err)
	}

	reader := &Reader{dir: dir, erased: newErasureSet(erasures)}
	for _, file := range files {
		if seg, ok := parseSegmentName(file.Name()); ok && seg.sealed {
			reader.segments = append(reader.segments, seg)
		}
	}
	slices.SortStableFunc(reader.segments, func(a, b *segment) int { return cmp.Compare(a.first, b.first) })
	return reader, nil
}

// NewStoppedReader is [NewReader] for a store that no process has open. It also reads the file that a killed process
// has left unsealed.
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
		if seg, ok := parseSegmentName(file.Name()); ok && !seg.sealed {
			seg.last = math.MaxInt64
			reader.segments = append(reader.segments, seg)
		}
	}
	return reader, nil
}

// From is like [Store.From]. It holds one file in memory at a time.
func (r *Reader) From(first, last, bytesMax int64) (records []Record, next int64, err error) {
	next = last + 1
	for _, seg := range r.segments {
		if seg.first >= next || seg.last < first {
			continue
		}

		content, err := os.ReadFile(filepath.Join(r.dir, seg.name()))
		if err != nil {
			return nil, 0, fmt.Errorf("read attachments: %w", err)
		}

		forEachFrame(content, func(_ int, f *frame) {
			if f.entry >= first && f.entry < next && !r.erased.covers(f) && f.isIntact() {
				records = append(records, f.toRecord())
			}
		})
		records, next = sortAndLimit(records, next, bytesMax)
	}
	return records, next, nil
}

// sortAndLimit sorts records of entries before end, and cuts them after the entry that reaches bytesMax. next is the
// first entry that it leaves out, or end.
func sortAndLimit(records []Record, end, bytesMax int64) (_ []Record, next int64) {
	slices.SortStableFunc(records, func(a, b Record) int { return cmp.Compare(a.Entry, b.Entry) })
	for i := range records {
		if i > 0 && bytesMax <= 0 && records[i].Entry != records[i-1].Entry {
			return records[:i], records[i].Entry
		}
		bytesMax -= int64(len(records[i].Text.Text))
	}
	return records, end
}

// FirstEntry returns the lowest entry with an attachment in a sealed file of a store, by the file's name.
func FirstEntry(name string) int64 {
	seg, _ := parseSegmentName(name)
	return seg.first
}
