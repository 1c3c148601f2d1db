package pebblestore

import (
	"bytes"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/bizra/bizra/fsm/store"
)

// FuzzFormat checks that a directory opens only if its format file has exactly the expected content.
func FuzzFormat(f *testing.F) {
	series := []store.Series{{Prefix: 'a'}, {Prefix: 'b', ValueBytes: 32}}
	right := formatText(series)
	f.Add([]byte(right))
	f.Add([]byte(formatText(series[:1])))
	f.Add([]byte("bizra-store 2\n"))
	f.Add([]byte(right + "x"))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, text []byte) {
		fs := vfs.NewMem()
		file, err := fs.Create(formatFileName, vfs.WriteCategoryUnspecified)
		if err == nil {
			_, err = file.Write(bytes.Clone(text)) // Pebble's debug builds overwrite the slices that they get
			err = errors.Join(err, file.Close())
		}
		if err != nil {
			t.Fatal(err)
		}
		if err := checkOrInitFormat(fs, "", series); (err == nil) != (string(text) == right) || err != nil && !errors.Is(err, ErrFormat) {
			t.Fatalf("checkFormat of %q returned %v, want nil for %q and else ErrFormat", text, err, right)
		}
	})
}
