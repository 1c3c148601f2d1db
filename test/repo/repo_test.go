// Package repo checks repository conventions that golangci-lint cannot: documentation links, tables that must match the
// code, import layering, and leaked details of a developer's machine.
package repo

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	repository   = "../.."
	fileBytesMax = 4 << 20 // longer files are not searched
)

// files returns the files below root with a matching path, sorted. It leaves out what was built or installed.
func files(t *testing.T, root, pattern string) (found []string) {
	t.Helper()
	wanted := regexp.MustCompile(pattern)
	generated := regexp.MustCompile(`^(\.git|bin|dist|dist-files|sdk/\w+/dist)$|(^|/)(node_modules|\.?venv|__pycache__|\.\w+_cache)$`)
	err := fs.WalkDir(os.DirFS(root), ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && generated.MatchString(path):
			return fs.SkipDir
		case entry.Type().IsRegular() && path != ".git" && wanted.MatchString(path): // in a worktree, .git is a file
			found = append(found, path)
		}
		return nil
	})
	if err != nil || len(found) == 0 {
		t.Fatalf("%d files below %s match %s, so nothing was checked: %v", len(found), root, pattern, err)
	}
	return found
}

// read returns the content of a text file, or "" for a binary or a very long one.
func read(t *testing.T, root, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, path))
	if err != nil {
		t.Fatal(err)
	}
	if len(text) > fileBytesMax || bytes.IndexByte(text[:min(len(text), 8000)], 0) >= 0 {
		return ""
	}
	return string(text)
}

func expectNone(t *testing.T, findings []string) {
	t.Helper()
	for _, f := range findings {
		t.Error(f)
	}
}

// expect fails unless each finding contains the text at its position.
func expect(t *testing.T, findings []string, want ...string) {
	t.Helper()
	if !slices.EqualFunc(findings, want, strings.Contains) {
		t.Errorf("found:\n%s\nwant:\n%s", strings.Join(findings, "\n"), strings.Join(want, "\n"))
	}
}

// plant writes files into a new folder.
func plant(t *testing.T, files map[string]string) (root string) {
	t.Helper()
	root = t.TempDir()
	for path, text := range files {
		path = filepath.Join(root, path)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	return root
}
