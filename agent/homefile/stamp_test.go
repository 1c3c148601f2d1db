package homefile

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestCache_ReadsOnlyChangedFiles(t *testing.T) {
	dir := t.TempDir()
	later := time.Now().Add(time.Hour)

	synctest.Test(t, func(t *testing.T) {
		var cache Cache[[]byte]
		wantRead := func(when, name string, want bool) {
			t.Helper()
			wasRead := false
			_, _ = cache.Get(filepath.Join(dir, name), func(path string) ([]byte, error) {
				wasRead = true
				return os.ReadFile(path)
			})
			if wasRead != want {
				t.Fatalf("%s: read = %t, want %t", when, wasRead, want)
			}
		}
		write := func(name, text string) {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), FileMode); err != nil {
				t.Fatal(err)
			}
		}

		// The virtual clock begins before the times of all files.
		write("key", "old")
		wantRead("a new file", "key", true)
		wantRead("a file that may still change unnoticed", "key", true)

		<-time.After(time.Until(later))
		wantRead("a settled file", "key", true)
		wantRead("the same file", "key", false)
		write("key", "replaced")
		wantRead("a changed file", "key", true)

		for i := range cachedMax {
			write(strconv.Itoa(i), "")
			wantRead("a further file", strconv.Itoa(i), true)
		}
		wantRead("beyond the limit", "key", true)
	})
}
