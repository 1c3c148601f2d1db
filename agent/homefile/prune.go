package homefile

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// PruneByDay deletes the old files of a directory. It keeps the latest day on which a file was written, and the given
// number of earlier ones. Days without files do not count, so a clock's jump costs one day.
func PruneByDay(dir string, days int) error {
	dirInfo, err := os.Lstat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || !dirInfo.IsDir() { // a link could lead to any of the user's directories
		return err
	}

	files, err := os.ReadDir(dir)
	byDay := map[string][]string{}
	for _, file := range files {
		if info, err := file.Info(); err == nil && info.Mode().IsRegular() {
			day := info.ModTime().UTC().Format(time.DateOnly)
			byDay[day] = append(byDay[day], file.Name())
		}
	}

	oldestFirst := slices.Sorted(maps.Keys(byDay))
	for _, day := range oldestFirst[:max(len(oldestFirst)-days-1, 0)] {
		for _, name := range byDay[day] {
			err = errors.Join(err, os.Remove(filepath.Join(dir, name)))
		}
	}
	return err
}
