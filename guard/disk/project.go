package disk

import (
	"os"
	"path/filepath"
)

// Project returns the project folder that a folder is in: the nearest one above with a ".git". It ignores a ".git" in
// the user's home folder. Without a project, it returns the folder itself.
func Project(folder, home string) string {
	if folder == "" {
		return ""
	}

	folder = filepath.Clean(folder)
	home = filepath.Clean(home)
	for at := folder; at != home && at != filepath.Dir(at); at = filepath.Dir(at) {
		if _, err := os.Lstat(filepath.Join(at, ".git")); err == nil {
			return at
		}
	}
	return folder
}
