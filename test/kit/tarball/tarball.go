// Package tarball extracts the .tar.gz files in which tests keep data directories and backups.
package tarball

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// Extract extracts the archive at path into a temporary directory of the test, and returns that directory.
func Extract(t testing.TB, path string) string {
	t.Helper()
	dir := t.TempDir()
	root := check.Must(os.OpenRoot(dir))
	defer root.Close()

	compressed := bytes.NewReader(check.Must(os.ReadFile(path))) //nolint:gosec // a test names the file
	archive := tar.NewReader(check.Must(gzip.NewReader(compressed)))
	for {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return dir
		}
		check.NoError(t, err)

		if header.Typeflag == tar.TypeDir {
			check.NoError(t, root.MkdirAll(header.Name, 0o700))
			continue
		}

		check.NoError(t, root.MkdirAll(filepath.Dir(header.Name), 0o700))
		if header.Typeflag == tar.TypeFifo { // programs wake a workstation's service through one
			check.NoError(t, syscall.Mkfifo(filepath.Join(dir, filepath.Clean("/"+header.Name)), 0o600))
			continue
		}
		check.NoError(t, root.WriteFile(header.Name, check.Must(io.ReadAll(archive)), 0o600))
	}
}
