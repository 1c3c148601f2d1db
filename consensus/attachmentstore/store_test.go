package attachmentstore_test

import (
	"bytes"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

func TestStore_RollsOverSegments(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "attachments")
	s := openStore(t, dir)
	long := strings.Repeat("x", attachment.TextBytesMax)
	const entries = 300 // a file has room for about 127
	for i := range int64(entries) {
		mustAppend(t, s, newRecord(i, "s", "a", fmt.Sprint(i)+long[10:]))
	}

	files, err := attachmentstore.Files(dir)
	if err != nil || len(files) != 3 {
		t.Fatalf("%d files, %v", len(files), err)
	}

	for _, again := range []bool{false, true} {
		if again {
			s = openStore(t, dir)
		}
		for _, i := range []int64{0, 126, 127, 128, 255, entries - 1} {
			checkTexts(t, s, i, fmt.Sprint(i)+long[10:])
		}
		checkTexts(t, s, entries)
	}
}

// TestOpen_ToleratesTornTail checks that an incomplete record at the end of a file hides neither earlier nor later
// records.
func TestOpen_ToleratesTornTail(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "attachments")
	s := openStore(t, dir)
	mustAppend(t, s, newRecord(1, "s", "a", "whole"))
	whole := attachmentstore.AppendRecord(nil, newRecord(2, "s", "a", "torn"))
	name := filepath.Join(dir, "00000001")
	f, err := os.OpenFile(name, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Write(whole[:len(whole)-1]); err != nil {
		t.Fatal(err)
	}

	_ = f.Close()
	s = openStore(t, dir)
	mustAppend(t, s, newRecord(3, "s", "a", "after"))
	checkTexts(t, s, 1, "whole")
	checkTexts(t, s, 2)
	checkTexts(t, s, 3, "after")
}

func TestStore_ReadsAndCopiesEntryRanges(t *testing.T) {
	s := openStore(t, t.TempDir())
	mustAppend(t, s, newRecord(3, "s", "a", "three"), newRecord(7, "s", "a", "seven"))
	mustAppend(t, s, newRecord(5, "s", "a", "five"), newRecord(3, "s", "a", "more of three"), newRecord(9, "s", "b", "nine"))
	read := func(s *attachmentstore.Store, first, last, bytesMax int64) string {
		t.Helper()
		list, next, err := s.ReadRange(first, last, bytesMax)
		if err != nil {
			t.Fatal(err)
		}
		var texts []string
		for i := range list {
			texts = append(texts, list[i].Attachment.Text)
		}
		return fmt.Sprint(strings.Join(texts, ","), " ", next)
	}

	for _, c := range []struct {
		first, last, bytesMax int64
		want                  string
	}{
		{0, 9, 1000, "three,more of three,five,seven,nine 10"},
		{4, 8, 1000, "five,seven 9"},
		{0, 9, 1, "three,more of three 5"},
		{5, 9, 5, "five,seven 9"},
		{10, 20, 1000, " 21"},
	} {
		if got := read(s, c.first, c.last, c.bytesMax); got != c.want {
			t.Errorf("from %d to %d, %d bytes: %q, want %q", c.first, c.last, c.bytesMax, got, c.want)
		}
	}

	copied := openStore(t, t.TempDir())
	copied.Forbid([]entry.Erasure{{Agent: "b", Index: 20}})
	dir := filepath.Join(t.TempDir(), "attachments")
	source := openStore(t, dir)
	mustAppend(t, source, newRecord(1, "s", "a", "one"), newRecord(9, "s", "b", "nine"))
	for range 2 { // the second call finds all attachments in place
		if err := copied.CopyBefore(dir, math.MaxInt64, nil); err != nil {
			t.Fatal(err)
		}
	}

	if got := read(copied, 0, 9, 1000); got != "one 10" {
		t.Errorf("the copy has %q", got)
	}
	if err := copied.CopyBefore(filepath.Join(dir, "missing"), math.MaxInt64, nil); err != nil {
		t.Errorf("a backup without attachments: %v", err)
	}
}

func TestOpen_ZeroesRecordsBehindGap(t *testing.T) {
	first := attachmentstore.AppendRecord(nil, newRecord(1, "s", "a", "synced"))
	lostPage := make([]byte, 4096)
	content := attachmentstore.AppendRecord(append(first, lostPage...), newRecord(3, "s", "a", "behind the gap"))

	dir := t.TempDir()
	check.NoError(t, openStore(t, dir).Close())
	check.NoError(t, os.WriteFile(filepath.Join(dir, "00000001"), content, 0o600))

	checkTexts(t, openStore(t, dir), 1, "synced")
	if dirContains(t, dir, "behind the gap") {
		t.Error("an attachment that no erasure can find is still on the disk")
	}
}

func TestStore_Missing(t *testing.T) {
	long := strings.Repeat("x", attachment.TextBytesMax)
	s := openStore(t, t.TempDir())
	mustAppend(t, s, newRecord(1, "s", "a", "stored"), newRecord(1, "s", "a", long))
	s.Forbid([]entry.Erasure{{Index: 9, Attachments: [][32]byte{newRecord(1, "s", "a", "erased").Attachment.Sum()}}})
	fresh := encodeRecord(1, "new")

	for name, c := range map[string]struct{ block, want []byte }{
		"stored":           {encodeRecord(1, "stored"), nil},
		"stored and long":  {encodeRecord(1, long), nil},
		"erased":           {encodeRecord(1, "erased"), nil},
		"of another entry": {encodeRecord(257, "stored"), encodeRecord(257, "stored")},
		"new, with copies": {slices.Concat(fresh, encodeRecord(1, "stored"), fresh), fresh},
	} {
		got, err := s.Missing(c.block)
		if err != nil || !bytes.Equal(got, c.want) {
			t.Errorf("%s: %d bytes are missing (%v), want %d", name, len(got), err, len(c.want))
		}
	}
}

func TestStore_PagesReturnEachAttachmentOnce(t *testing.T) {
	const entries = 200
	s := openStore(t, t.TempDir())
	for i := range int64(entries) {
		entry := i * 37 % entries
		mustAppend(t, s, newRecord(entry, "s", "a", "text"))
		checkTexts(t, s, entry, "text") // the index grows with the file
	}

	for _, bytesMax := range []int64{1, 255, 256, 257, math.MaxInt64} {
		var expected int64
		for from := int64(0); from < entries; {
			page, next, err := s.ReadRange(from, entries-1, bytesMax)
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
			t.Errorf("pages of %d bytes have %d attachments, want %d", bytesMax, expected, entries)
		}
	}
}
