package setup

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// TestFillNewDir_LeavesNoKeysOnFailure: the directory is as it was before, so the command can be repeated.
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
			t.Errorf("after %q the directory has %v, %v; it existed before: %v", fault, files, err, existed)
		}
		if err := fillNewDir(dir, key); err != nil {
			t.Errorf("the second attempt: %v", err)
		}
	}
}

func TestFillNewDir_ReportsUnusablePath(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	check.NoError(t, os.WriteFile(file, nil, fileMode))
	fill := func() error { return errors.New("the directory was filled") }

	check.ErrorIs(t, fillNewDir(filepath.Join(file, "a", "b"), fill), syscall.ENOTDIR)
	check.ErrorIs(t, fillNewDir(filepath.Join(t.TempDir(), strings.Repeat("x", 300)), fill), syscall.ENAMETOOLONG)
}
