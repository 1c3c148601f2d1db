package attachmentstore_test

import (
	"bytes"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
)

func encoded(entry int64, text string) []byte {
	return attachmentstore.AppendRecord(nil, record(entry, "s", "a", text))
}

// allocated returns the bytes that a function allocates. They include all that it reads from the store.
func allocated(run func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	run()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

func TestALookupReadsOnlyItsOwnTexts(t *testing.T) {
	const files, short, none, mixed = 8, 20, 21, 22
	long := strings.Repeat("x", 60_000)
	dir := t.TempDir()
	s := open(t, dir)

	// Late texts make each file cover the entries in the middle.
	for i := range int64(files) {
		add(t, s, record(i, "s", "a", long), record(mixed, "s", "a", fmt.Sprint(i, long)), record(40+i, "s", "a", long))
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	add(t, s, record(short, "s", "a", "short"), record(mixed, "s", "a", "short"))
	s = open(t, dir)
	want(t, s, none) // builds the index

	for name, lookup := range map[string]func(){
		"an entry with a short text":   func() { want(t, s, short, "short") },
		"an entry without a text":      func() { want(t, s, none) },
		"a repeat":                     func() { _ = s.Add(encoded(short, "short")) },
		"a repeat beside longer texts": func() { _ = s.Add(encoded(mixed, "short")) },
	} {
		if got := allocated(lookup); got >= uint64(len(long)) {
			t.Errorf("%s took %d bytes, want less than one long text", name, got)
		}
	}
}

func TestMissing(t *testing.T) {
	long := strings.Repeat("x", attachment.TextBytesMax)
	s := open(t, t.TempDir())
	add(t, s, record(1, "s", "a", "stored"), record(1, "s", "a", long))
	s.Forbid([]entry.Erasure{{Index: 9, Attachments: [][32]byte{record(1, "s", "a", "erased").Text.Sum()}}})
	fresh := encoded(1, "new")

	for name, c := range map[string]struct{ block, want []byte }{
		"stored":           {encoded(1, "stored"), nil},
		"stored and long":  {encoded(1, long), nil},
		"erased":           {encoded(1, "erased"), nil},
		"of another entry": {encoded(257, "stored"), encoded(257, "stored")},
		"new, with copies": {slices.Concat(fresh, encoded(1, "stored"), fresh), fresh},
	} {
		got, err := s.Missing(c.block)
		if err != nil || !bytes.Equal(got, c.want) {
			t.Errorf("%s: %d bytes are missing (%v), want %d", name, len(got), err, len(c.want))
		}
	}
}

func TestPagesHaveEachTextOnce(t *testing.T) {
	const entries = 200
	s := open(t, t.TempDir())
	for i := range int64(entries) {
		entry := i * 37 % entries
		add(t, s, record(entry, "s", "a", "text"))
		want(t, s, entry, "text") // the index grows with the file
	}

	for _, bytesMax := range []int64{1, 255, 256, 257, math.MaxInt64} {
		var expected int64
		for from := int64(0); from < entries; {
			page, next, err := s.From(from, entries-1, bytesMax)
			if err != nil {
				t.Fatal(err)
			}

			for _, got := range page {
				if got.Entry != expected {
					t.Fatalf("pages of %d bytes have entry %d, want %d", bytesMax, got.Entry, expected)
				}
				expected++
			}
			from = next
		}
		if expected != entries {
			t.Errorf("pages of %d bytes have %d texts, want %d", bytesMax, expected, entries)
		}
	}
}

func TestTheQuotaKnowsTheSizeOfARecord(t *testing.T) {
	if got := len(attachmentstore.AppendRecord(nil, &attachmentstore.Record{})); got != attachment.RecordBytes {
		t.Errorf("an empty record has %d bytes, but detached.RecordBytes is %d", got, attachment.RecordBytes)
	}
}
