package attachmentstore_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
)

// allocatedBytes returns the bytes that a function allocates. They include all that it reads from the store.
func allocatedBytes(run func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	run()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

func TestIndex_LookupReadsOnlyItsOwnRecords(t *testing.T) {
	const files, short, none, mixed = 8, 20, 21, 22
	long := strings.Repeat("x", 60_000)
	dir := t.TempDir()
	s := openStore(t, dir)

	// Late attachments make each file cover the entries in the middle.
	for i := range int64(files) {
		mustAppend(t, s, newRecord(i, "s", "a", long), newRecord(mixed, "s", "a", fmt.Sprint(i, long)), newRecord(40+i, "s", "a", long))
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	mustAppend(t, s, newRecord(short, "s", "a", "short"), newRecord(mixed, "s", "a", "short"))
	s = openStore(t, dir)
	checkTexts(t, s, none) // builds the index

	for name, lookup := range map[string]func(){
		"an entry with a short attachment":   func() { checkTexts(t, s, short, "short") },
		"an entry without an attachment":     func() { checkTexts(t, s, none) },
		"a repeat":                           func() { _ = s.Add(encodeRecord(short, "short")) },
		"a repeat beside longer attachments": func() { _ = s.Add(encodeRecord(mixed, "short")) },
	} {
		if got := allocatedBytes(lookup); got >= uint64(len(long)) {
			t.Errorf("%s took %d bytes, want less than one long attachment", name, got)
		}
	}
}
