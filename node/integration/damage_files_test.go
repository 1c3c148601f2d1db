package integration_test

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

const diskBlockBytes = 4 << 10

// fileTree is the content of a directory, by relative path. A directory has a nil content.
type fileTree map[string][]byte

func readTree(t *testing.T, dir string) fileTree {
	t.Helper()
	tree := fileTree{}
	check.NoError(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, file fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		tree[name] = nil
		if !file.IsDir() {
			tree[name], err = os.ReadFile(filepath.Join(dir, name))
		}
		return err
	}))
	return tree
}

// write copies the tree to a new directory, and returns that.
func (tree fileTree) write(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "copy")
	for name, content := range tree {
		path := filepath.Join(dir, name)
		if content == nil {
			check.NoError(t, os.MkdirAll(path, 0o700))
			continue
		}

		// Raft's log reserves megabytes that it does not use, so leave a hole there.
		check.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		check.NoError(t, os.WriteFile(path, content[:usedLength(content)], 0o600))
		check.NoError(t, os.Truncate(path, int64(len(content))))
	}
	return dir
}

// usedLength returns the length of a file without the zeros at its end.
func usedLength(content []byte) int {
	zeros := make([]byte, diskBlockBytes)
	for bytes.HasSuffix(content, zeros) {
		content = content[:len(content)-len(zeros)]
	}
	return len(bytes.TrimRight(content, "\x00"))
}

// kindOf replaces the hashes, sequence numbers and ranges in a path. A short number inside it stays, because it names
// a series of the store or a level of tiles.
func kindOf(name string) string {
	return regexp.MustCompile(`([0-9a-f]{15,}|[0-9]{3,})(-[0-9a-f]+\b)*|[0-9]+$`).ReplaceAllString(name, "N")
}

// fileDamage is one case of the sweep.
type fileDamage struct {
	title  string // the same in every run
	name   string // relative path
	before []byte
	after  []byte // nil if the file is deleted
}

func (d fileDamage) apply(t *testing.T, dir string) {
	t.Helper()
	path := filepath.Join(dir, d.name)
	if d.after == nil {
		check.NoError(t, os.Remove(path))
		return
	}

	if bytes.Equal(check.Must(os.ReadFile(path)), d.after) {
		t.Fatalf("the damage does not change %s", d.name)
	}
	check.NoError(t, os.WriteFile(path, d.after, 0o600))
}

// touches reports whether the damage has changed the record of an attachment.
func (d fileDamage) touches(text string) bool {
	const headerBytesMax = 128 // with the salt, and the short names that the sweep uses

	at := bytes.Index(d.before, []byte(text))
	if at < 0 {
		return false
	}

	from, to := max(0, at-headerBytesMax), at+len(text)
	return to > len(d.after) || !bytes.Equal(d.before[from:to], d.after[from:to])
}

// damagesOf returns the cases for one file. sibling is the content of another file of its kind, or nil. The damage is
// in the middle of what is in use. An empty file can only be deleted.
func damagesOf(title, name string, content, sibling []byte) (cases []fileDamage) {
	add := func(how string, after []byte) {
		cases = append(cases, fileDamage{title: title + " " + how, name: name, before: content, after: after})
	}

	add("delete", nil)
	used := usedLength(content)
	if used == 0 {
		return cases
	}

	middle := used / 2
	for content[middle] == 0 {
		middle++
	}
	add("truncate", content[:middle])
	add("flip", overwrite(content, middle, []byte{content[middle] ^ 1}))

	start := middle / diskBlockBytes * diskBlockBytes
	add("zero", overwrite(content, start, make([]byte, diskBlockBytes)))

	// A misplaced block has valid records. It is the next block, or the first of a similar file. If there is
	// neither, or if it changes nothing, the file's second half overwrites its start.
	misplaced := overwrite(content, 0, sibling)
	if next := start + diskBlockBytes; next < used {
		misplaced = overwrite(content, start, content[next:])
	}
	if bytes.Equal(misplaced, content) {
		misplaced = overwrite(content, 0, content[middle:])
	}
	add("misplace", misplaced)
	return cases
}

// overwrite returns a copy of content with at most one block of other bytes at an offset. The size stays.
func overwrite(content []byte, offset int, other []byte) []byte {
	changed := bytes.Clone(content)
	copy(changed[offset:], other[:min(diskBlockBytes, len(other))])
	return changed
}
