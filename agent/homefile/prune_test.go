package homefile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestKeepDays(t *testing.T) {
	dir := t.TempDir()
	for _, age := range []int{0, 5, 400, 401} {
		path := filepath.Join(dir, fmt.Sprint(age))
		written := time.Unix(0, 0).UTC().AddDate(50, 0, -age)
		if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Chtimes(path, written, written)); err != nil {
			t.Fatal(err)
		}
	}

	link := filepath.Join(t.TempDir(), "link")
	err := errors.Join(PruneByDay(link, 0), os.Symlink(dir, link), PruneByDay(link, 0), PruneByDay(dir, 2))
	if left, _ := fs.Glob(os.DirFS(dir), "*"); err != nil || fmt.Sprint(left) != "[0 400 5]" {
		t.Errorf("the files of the ages %s are left (%v), want those of the newest three days", left, err)
	}
}
