package setup

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// TestFillNewDir_LeavesNoKeysOnFailure: the folder is as it was before, so the command can be repeated.
func TestFillNewDir_LeavesNoKeysOnFailure(t *testing.T) {
	errFull := errors.New("the disk is full")
	for _, existed := range []bool{true, false} {
		dir := t.TempDir()
		if !existed {
			dir = filepath.Join(dir, "new")
		}

		key := func() error { return os.WriteFile(filepath.Join(dir, "key"), nil, fileMode) }
		fault := fillNewDir(dir, func() error { return errors.Join(key(), errFull) })
		if files, err := os.ReadDir(dir); !errors.Is(fault, errFull) || len(files) > 0 || (err == nil) != existed {
			t.Errorf("after %q the folder has %v, %v; it existed before: %v", fault, files, err, existed)
		}
		if err := fillNewDir(dir, key); err != nil {
			t.Errorf("the second attempt: %v", err)
		}
	}
}
