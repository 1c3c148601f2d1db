package sqlindex

import (
	"os"
	"path/filepath"
	"testing"
)

func TestOpen_AcceptsAnyPath(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)

	paths := []string{"x.db", "relative/x.db", "a?b#c%41 d/x.db", dir + "/e?f#g%41/x.db", "/" + dir + "/y.db"}
	for _, path := range paths {
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if _, err := Create(path); err != nil {
			t.Fatal(err)
		}
		db, err := Open(path)
		if err != nil {
			t.Fatal(err)
		}

		if err := EnsureSchema(t.Context(), db, "CREATE TABLE t (a);", 1); err != nil {
			t.Errorf("write to %q: %v", path, err)
		} else if _, err := os.Stat(path + suffixLog); err != nil {
			t.Errorf("%q was opened under another name: %v", path, err)
		}
		db.Close()
	}
}
