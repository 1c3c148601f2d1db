package disk

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
)

func TestGlob_ReportsIncompleteResultAtLimit(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(dir+"/a.sql", nil, 0o600); err != nil {
		t.Fatal(err)
	}

	synctest.Test(t, func(t *testing.T) {
		for size, want := range map[int]bool{patternBytesMax: true, patternBytesMax + 1: false} {
			pattern := (dir + strings.Repeat("/a", size))[:size]
			if _, complete := new(Machine).Open(dir, View{}).Glob(pattern); complete != want {
				t.Errorf("a pattern of %d bytes: complete %t, want %t", size, complete, want)
			}
		}

		// The directory and its file count as one entry each.
		for left, want := range map[int]bool{2: true, 1: false} {
			d := new(Machine).Open(dir, View{})
			d.entries = entriesMax - left
			if paths, complete := d.Glob(dir + "/*.sql"); len(paths) != 1 || complete != want {
				t.Errorf("%d entries left: %v, complete %t; want one path, %t", left, paths, complete, want)
			}
		}
	})
}
