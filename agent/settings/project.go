package settings

import (
	"os"
	"path/filepath"

	"github.com/bizra/bizra/guard/disk"
)

// UserHomeDir returns the user's home directory, or "/" if it is not known.
func UserHomeDir() string {
	home, err := os.UserHomeDir()
	if err != nil {
		return "/"
	}
	return filepath.Clean(home)
}

// ProjectOf is [disk.Project] for this user.
func ProjectOf(dir string) string { return disk.Project(dir, UserHomeDir()) }

// RealProject returns the project of a directory, after resolving symlinks. It returns "" if the directory does not
// exist.
func RealProject(dir string) string {
	target, err := filepath.EvalSymlinks(dir)
	if err != nil || !filepath.IsAbs(target) {
		return ""
	}
	return ProjectOf(target)
}

// WorkingProject returns the project of the working directory, or "".
func WorkingProject() string {
	dir, _ := os.Getwd() // RealProject refuses ""
	return RealProject(dir)
}
