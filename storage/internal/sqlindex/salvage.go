package sqlindex

import (
	"errors"
	"io/fs"
	"os"

	"github.com/bizra/bizra/internal/sqlitefile"
)

const suffixAside = "-salvage"

// SetAside renames the files of a damaged index, so that a new one can take its place. [Salvage] reads and deletes
// them. The caller must keep other processes from opening the index until then.
func SetAside(path string) error {
	aside := path + suffixAside
	if _, err := os.Lstat(aside); err == nil {
		Remove(path) // it has only what an unfinished salvage has copied
		return nil
	}

	// The checksums go first, so that the index is still damaged after a crash. The database goes last, so that a crash
	// leaves no orphaned log with old pages.
	_ = os.Remove(path + suffixShared)
	for _, suffix := range []string{suffixSums, suffixLog + suffixSums, suffixLog} {
		_ = os.Rename(path+suffix, aside+suffix) // there may be none
	}
	return os.Rename(path, aside)
}

// Salvage calls visit with the rows of all tables in the file that [SetAside] has renamed, and deletes the file if
// finish then succeeds. It calls neither function if there is none.
//
// A row may be damaged or outdated, as in [sqlitefile.File.VisitRows].
func Salvage(path string, visit func(sqlitefile.Row) error, finish func() error) error {
	aside := path + suffixAside
	if _, err := os.Lstat(aside); errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	sums, err := openSums(aside, false)
	if err != nil {
		return err
	}
	defer sums.close()

	isDamaged := func(offset int64, page []byte) bool { return sums.verify(offset, page) != nil }
	file := sqlitefile.File{Path: aside, PageBytes: pageBytes, IsDamaged: isDamaged}
	if err := file.VisitRows(visit); err != nil {
		return err
	}
	if err := finish(); err != nil {
		return err
	}
	Remove(aside)
	return nil
}
