package attachmentstore_test

import (
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/test/kit/check"
)

// FuzzManifest gives each text a valid checksum, or the decoder behind that would never run.
func FuzzManifest(f *testing.F) {
	f.Add([]byte(`{"1":{"synced":0,"first":7,"last":7,"damaged":true}}`))
	f.Add([]byte(`{"1":{"synced":-1},"2":{"synced":1}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		dir := t.TempDir()
		manifest := fmt.Appendf(nil, "%08x %s", crc32.Checksum(text, crc32.MakeTable(crc32.Castagnoli)), text)
		check.NoError(t, os.WriteFile(filepath.Join(dir, "manifest"), manifest, 0o600))
		check.NoError(t, os.WriteFile(filepath.Join(dir, "00000001"), encodeRecord(7, "a reason"), 0o600))

		store, err := attachmentstore.Open(dir)
		if errors.Is(err, attachmentstore.ErrDamaged) {
			return
		}
		check.NoError(t, err)
		checkTexts(t, store, 7, "a reason")
		check.NoError(t, store.Close())
	})
}
