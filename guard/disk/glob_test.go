package disk

import (
	"os"
	"testing"
	"testing/synctest"
)

func TestGlobReportsItsLimit(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(dir+"/a.sql", nil, 0o600); err != nil {
		t.Fatal(err)
	}

	synctest.Test(t, func(t *testing.T) {
		// The folder and its file count as one entry each.
		for left, want := range map[int]bool{2: true, 1: false} {
			d := New(dir, View{})
			d.entries = entriesMax - left
			if paths, complete := d.Glob(dir + "/*.sql"); len(paths) != 1 || complete != want {
				t.Errorf("with %d entries left: %v, complete %t; want one path, complete %t", left, paths, complete, want)
			}
		}
	})
}
