package homefile

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestReadBounded_RejectsOversizedFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	check.NoError(t, os.WriteFile(path, nil, FileMode), os.Truncate(path, BytesMax+1))
	_, err := ReadBounded(path)
	check.ErrorIs(t, err, errUnusable)
}

func TestWriteOnce_DoesNotRecreateDeletedHome(t *testing.T) {
	home := filepath.Join(t.TempDir(), "home")
	check.ErrorIs(t, WriteOnce(filepath.Join(home, "keys", "file"), nil), fs.ErrNotExist)
	if !IsMissing(home) {
		t.Error("the home exists again")
	}
}

func TestWriteJSON_KeepsFileIfValueHasNoEncoding(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	check.NoError(t, WriteJSON(path, 7, false))
	err := WriteJSON(path, func() {}, false)
	if text, _ := os.ReadFile(path); err == nil || string(text) != "7\n" {
		t.Errorf("got %v and the text %q, want an error and the old text", err, text)
	}
}

func TestRemoveDurably_ReportsWhatItCannotRemove(t *testing.T) {
	dir := t.TempDir()
	check.NoError(t, os.Mkdir(filepath.Join(dir, "child"), DirMode))
	check.ErrorIs(t, RemoveDurably(dir), syscall.ENOTEMPTY)
}
