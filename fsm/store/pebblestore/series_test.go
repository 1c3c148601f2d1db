package pebblestore_test

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/test/kit/check"
)

// TestSeries_DamageErrorNamesFile damages one file of a series at a time. Opening or reading the store must return an error that
// names the file.
func TestSeries_DamageErrorNamesFile(t *testing.T) {
	const values, packed = "series-50-values.*0", "series-50-values.*20000.packed"
	const index, numbers = "series-50-index.*", "series-51-values.*"
	flip := func(at int) func([]byte) []byte { return func(b []byte) []byte { b[at] ^= 1; return b } }
	cut := func(b []byte) []byte { return b[:len(b)-1] }
	missing := func([]byte) []byte { return nil }
	for _, test := range []struct {
		name, file string
		change     func([]byte) []byte
	}{
		{"bit of a value", values, flip(700)},
		{"bit at the end of a segment", values, flip(9999)},
		{"bit of a short value", numbers, flip(1)},
		{"bit of a checksum", numbers, flip(5)},
		{"bit of the index", index, flip(17)},
		{"length in the index", index, flip(24)},
		{"zeros", values, func(b []byte) []byte { clear(b[5000:6000]); return b }},
		{"segment cut short", values, cut},
		{"last segment cut short", numbers, cut},
		{"index cut short", index, cut},
		{"segment missing", values, missing},
		{"size of frames", packed, flip(0)},
		{"offset of a frame", packed, flip(5)},
		{"bit of a frame", packed, flip(30)},
		{"packed segment cut short", packed, cut},
		{"packed segment missing", packed, missing},
		{"index missing", index, missing},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := createPopulatedStore(t)
			path := mustGlob(t, dir, test.file)[0]
			b, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if b = test.change(b); b == nil {
				err = os.Remove(path)
				path, _, _ = strings.Cut(path, ".000") // only its name said where it ends
			} else {
				err = os.WriteFile(path, b, 0o600)
			}

			if err != nil {
				t.Fatal(err)
			}

			st, err := openStore(vfs.Default, dir)
			if err == nil {
				_, err = verifyWorkload(st)
				if again := st.Close(); !errors.Is(again, pebblestore.ErrFailed) {
					t.Errorf("closing the damaged store: %v", again)
				}
			}

			if !errors.Is(err, pebblestore.ErrDamaged) || !strings.Contains(err.Error(), path) {
				t.Fatalf("error is %v, want %v and %s", err, pebblestore.ErrDamaged, path)
			}
		})
	}
}

// TestSeries_LimitsOpenSegments reads more segments than may be open, forwards and backward.
func TestSeries_LimitsOpenSegments(t *testing.T) {
	fs := &countingFS{FS: vfs.NewMem()}
	st, err := pebblestore.Open("/state", newOptions(fs).WithSegments(100))
	if err != nil {
		t.Fatal(err)
	}

	const records = 400
	threes := storetest.Series()[1]
	var writes []store.Write
	for n := range uint64(records * 14) { // records of 7 bytes with their checksums
		writes = append(writes, store.Write{Key: threes.AppendKey(nil, n), Value: fixedValue(n)})
	}

	if err := st.Commit(writes); err != nil {
		t.Fatal(err)
	}

	for range 2 {
		slices.Reverse(writes)
		for _, w := range writes {
			if got, err := st.Get(w.Key); err != nil || string(got) != string(w.Value) {
				t.Fatalf("%x is %q, %v, want %q", w.Key, got, err, w.Value)
			}
		}
	}

	if err := st.Close(); err != nil {
		t.Fatal(err)
	}
	if fs.open.Load() != 0 || fs.maxOpen.Load() != pebblestore.SegmentsOpenMax {
		t.Errorf("%d segments were open at a time and %d are still, want %d and none",
			fs.maxOpen.Load(), fs.open.Load(), pebblestore.SegmentsOpenMax)
	}
}

// A power cut can undo the removal of a packed segment's plain file, after the disk has discarded its blocks.
func TestSeries_PrefersPackedSegmentToPlainLeftover(t *testing.T) {
	for name, size := range map[string]int{"zeroed": 10_000, "empty": 0} {
		t.Run(name, func(t *testing.T) {
			dir := createPopulatedStore(t)
			plain := strings.TrimSuffix(mustGlob(t, dir, "series-50-values.*20000.packed")[0], ".packed")
			check.NoError(t, os.WriteFile(plain, make([]byte, size), 0o600))

			st, err := openStore(vfs.Default, dir)
			check.NoError(t, err)
			_, err = verifyWorkload(st)
			check.NoError(t, errors.Join(err, st.Close()))

			_, err = os.Stat(plain)
			check.ErrorIs(t, err, os.ErrNotExist)
		})
	}
}
