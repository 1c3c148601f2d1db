// Package vectors loads test vectors shared with other implementations. They are in test/testdata/vectors, or in the
// directory specified by BIZRA_VECTORS. The "about" field in each file explains its format.
package vectors

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// Load decodes a file into dst, with numbers as [json.Number]. It ends the test if that fails.
func Load(t testing.TB, name string, dst any) {
	t.Helper()
	dir, err := folder()
	if err != nil {
		t.Fatalf("finding the vectors: %v", err)
	}

	f, err := os.Open(filepath.Join(dir, name)) //nolint:gosec // a test names the file
	if err != nil {
		t.Fatalf("reading vectors: %v", err)
	}
	defer f.Close()

	decoder := json.NewDecoder(f)
	decoder.UseNumber()
	if err := decoder.Decode(dst); err != nil {
		t.Fatalf("decoding vectors %s: %v", f.Name(), err)
	}
}

// folder returns BIZRA_VECTORS, or test/testdata/vectors in the module of the working directory.
func folder() (string, error) {
	if dir := os.Getenv("BIZRA_VECTORS"); dir != "" {
		return dir, nil
	}

	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}

	for {
		_, err := os.Stat(filepath.Join(dir, "go.mod"))
		if err == nil {
			return filepath.Join(dir, "test", "testdata", "vectors"), nil
		}
		parent := filepath.Dir(dir)
		if !errors.Is(err, os.ErrNotExist) || parent == dir {
			return "", fmt.Errorf("looking for go.mod in %s: %w", dir, err)
		}
		dir = parent
	}
}
