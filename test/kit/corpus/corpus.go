// Package corpus gives tests copies of what bizra 0.1.0 wrote, and what it reported about them. The files are described
// in test/testdata/v0.1.0/README.md.
//
// The copies name the loopback ports on which the team's voter and the OTLP receiver listened. A test that starts a
// node or a service on one should first get a network of its own from netlab.Isolate.
package corpus

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/program"
	"github.com/bizra/bizra/test/kit/tarball"
)

// What the files were made with.
const (
	Passphrase      = "correct horse battery"
	VoterAddress    = "/ip4/127.0.0.1/tcp/24420"
	ReceiverAddress = "127.0.0.1:24318"
)

// Path returns the path of a file in the corpus.
func Path(t testing.TB, name string) string {
	t.Helper()
	return filepath.Join(program.Root(t), "test", "testdata", "v0.1.0", name)
}

// Read returns the content of a file in the corpus.
func Read(t testing.TB, name string) []byte {
	t.Helper()
	return check.Must(os.ReadFile(Path(t, name)))
}

// Extract extracts an archive into a private temporary directory, and returns that. For a workstation, use [Home].
func Extract(t testing.TB, name string) string {
	t.Helper()
	dir := tarball.Extract(t, Path(t, name))
	check.NoError(t, os.Chmod(dir, 0o700)) //nolint:gosec // it is a directory
	return dir
}

// DecodeLines decodes JSON Lines, such as a log in the directory expected, or the output of `bizra log --json`.
func DecodeLines[T any](t testing.TB, text []byte) (values []T) {
	t.Helper()
	for line := range bytes.Lines(text) {
		var value T
		check.NoError(t, json.Unmarshal(line, &value))
		values = append(values, value)
	}
	return values
}
