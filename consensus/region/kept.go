package region

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// KeptPrefix begins the name of a subdirectory of the data directory with the files that a repair has replaced.
const KeptPrefix = damagedName + "-"

// FindKeptTexts returns the paths in a data directory where repairs have kept attachments. No erasure reaches those.
func FindKeptTexts(dataDir string) (paths []string) {
	// A state has attachments that it has brought from a snapshot, until the voter has imported them.
	for _, pattern := range []string{attachmentsName, stateName + "/" + attachmentsName + "-*"} {
		names, _ := fs.Glob(os.DirFS(dataDir), KeptPrefix+"*/"+pattern) // fails only for a bad pattern
		for _, name := range names {
			paths = append(paths, filepath.Join(dataDir, name))
		}
	}
	return paths
}

// remainingKeptTexts returns what [FindKeptTexts] has found at the start, without what was removed since.
func (r *Region) remainingKeptTexts() []string {
	return slices.DeleteFunc(slices.Clone(r.keptTexts), func(path string) bool {
		_, err := os.Lstat(path)
		return errors.Is(err, fs.ErrNotExist)
	})
}
