package disk

import (
	"os"
	"path/filepath"
)

// Project returns the project directory that a directory is in: the nearest one above with a ".git". It ignores a
// ".git" in the user's home directory. Without a project, it returns the directory itself.
func Project(dir, home string) string {
	if dir == "" {
		return ""
	}

	dir = filepath.Clean(dir)
	home = filepath.Clean(home)
	for at := dir; at != home && at != filepath.Dir(at); at = filepath.Dir(at) {
		if _, err := os.Lstat(filepath.Join(at, ".git")); err == nil {
			return at
		}
	}
	return dir
}
