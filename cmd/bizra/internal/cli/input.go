package cli

import (
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/storage/userfile"
)

// FileExists reports whether a path on the command line names a file or a directory.
func FileExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// OpenInput opens a file on the command line, or standard input for "-".
func OpenInput(cmd *cobra.Command, path string) (io.ReadCloser, error) {
	if path == "-" {
		return io.NopCloser(cmd.InOrStdin()), nil
	}
	return os.Open(path) //nolint:gosec // the file on the command line
}

// ReadInput reads the text in a file on the command line, or standard input for "-". what and hint are for errors.
func ReadInput(cmd *cobra.Command, path string, bytesMax int64, what, hint string) ([]byte, error) {
	if path == "-" {
		return userfile.ReadAll(cmd.InOrStdin(), path, bytesMax, what)
	}
	return userfile.Read(path, bytesMax, what, hint)
}
