// Package damage damages a file as a disk can, in a copy of its directory.
package damage

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

const blockBytes = 4096

// Case is one way to damage one file.
type Case struct {
	Title  string
	path   string
	change func(content []byte) []byte // returns nil to delete the file
}

func newCase(path, how string, change func([]byte) []byte) Case {
	return Case{Title: filepath.Base(path) + ": " + how, path: path, change: change}
}

// Apply copies the regular files that lie beside the case's file, and returns the directory with the damaged copy.
func (c Case) Apply(t *testing.T) string {
	t.Helper()
	from, to := filepath.Dir(c.path), t.TempDir()
	for _, file := range check.Must(os.ReadDir(from)) {
		if file.Type().IsRegular() {
			content := check.Must(os.ReadFile(filepath.Join(from, file.Name()))) //nolint:gosec // a test's file
			check.NoError(t, os.WriteFile(filepath.Join(to, file.Name()), content, 0o600))
		}
	}

	c.ApplyTo(t, filepath.Join(to, filepath.Base(c.path)))
	return to
}

// ApplyTo damages a copy of the case's file.
func (c Case) ApplyTo(t *testing.T, path string) {
	t.Helper()
	if content := c.change(check.Must(os.ReadFile(path))); content != nil { //nolint:gosec // a test's file
		check.NoError(t, os.WriteFile(path, content, 0o600))
	} else {
		check.NoError(t, os.Remove(path))
	}
}

// Flip flips one bit.
func Flip(path string, offset, bit int) Case {
	return newCase(path, fmt.Sprintf("flip bit %d at %d", bit, offset), func(content []byte) []byte {
		content[offset] ^= 1 << bit
		return content
	})
}

// Zero fills the block with an offset with zeros.
func Zero(path string, offset int) Case {
	return overwrite(path, "zero", offset, make([]byte, blockBytes))
}

// Delete deletes the file.
func Delete(path string) Case {
	return newCase(path, "delete", func([]byte) []byte { return nil })
}

func overwrite(path, how string, offset int, block []byte) Case {
	start := offset / blockBytes * blockBytes
	return newCase(path, fmt.Sprintf("%s at %d", how, start), func(content []byte) []byte {
		copy(content[start:], block[:min(len(block), blockBytes)])
		return content
	})
}

// usedOffset returns the offset of a random byte that is not zero, because most zeros are unused.
func usedOffset(random *rand.Rand, content []byte) int {
	for {
		if offset := random.IntN(len(content)); content[offset] != 0 {
			return offset
		}
	}
}

// Flips returns cases that each flip a random bit.
func Flips(t *testing.T, random *rand.Rand, path string, count int) (cases []Case) {
	t.Helper()
	content := check.Must(os.ReadFile(path)) //nolint:gosec // a test's file
	for range count {
		cases = append(cases, Flip(path, usedOffset(random, content), random.IntN(8)))
	}
	return cases
}

// Cases returns [Flips], and for each 20 of them a zeroed block, a misplaced block and a truncation. With the file's
// earlier content, it also adds a lost write.
func Cases(t *testing.T, random *rand.Rand, path string, flips int, earlier []byte) []Case {
	t.Helper()
	content := check.Must(os.ReadFile(path)) //nolint:gosec // a test's file

	var rewritten []int
	for start := 0; start+blockBytes <= min(len(earlier), len(content)); start += blockBytes {
		if !bytes.Equal(earlier[start:start+blockBytes], content[start:start+blockBytes]) {
			rewritten = append(rewritten, start)
		}
	}

	cases := append(Flips(t, random, path, flips), Delete(path))
	for range 1 + flips/20 {
		offset := usedOffset(random, content)
		other := usedOffset(random, content) / blockBytes * blockBytes
		truncate := func(content []byte) []byte { return content[:offset] }
		cases = append(cases, Zero(path, offset), overwrite(path, "misplace", offset, content[other:]),
			newCase(path, fmt.Sprintf("truncate at %d", offset), truncate))

		if len(rewritten) > 0 {
			start := rewritten[random.IntN(len(rewritten))]
			cases = append(cases, overwrite(path, "lose the write", start, earlier[start:]))
		}
	}
	return cases
}
