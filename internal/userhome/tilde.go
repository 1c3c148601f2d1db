package userhome

import (
	"fmt"
	"os"
	"strings"
)

// ExpandTilde replaces a leading ~ by the user's home directory, as a shell does. It leaves a path as it is if that
// directory is not known. For the path in a setting, use [ResolvePath].
func ExpandTilde(path string) string {
	inHome := path == "~" || strings.HasPrefix(path, "~/")
	if home, err := os.UserHomeDir(); err == nil && inHome {
		return home + path[1:]
	}
	return path
}

// ResolvePath returns the file or directory that a flag, an environment variable or a configuration file names.
//
// Release 0.1.0 did not expand ~/, and stored its data in a directory named ~ in the working directory. ResolvePath
// returns that path if only it has content, so that nothing starts empty in its place. If both paths have content, it
// returns an error, because whoever can write to the working directory could otherwise replace the user's file.
func ResolvePath(path string) (string, error) {
	expanded := ExpandTilde(path)
	literal := "./" + path
	switch {
	case expanded == path || !hasContent(literal):
		return expanded, nil
	case !hasContent(expanded):
		return literal, nil
	case isSameFile(literal, expanded):
		return expanded, nil
	}
	return "", fmt.Errorf("%s is ambiguous, because the working directory has a directory named ~: specify %s or %s",
		path, literal, expanded)
}

// hasContent reports whether a path exists and is not an empty directory.
func hasContent(path string) bool {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return err == nil
	}
	entries, err := os.ReadDir(path)
	return err != nil || len(entries) > 0
}

func isSameFile(one, other string) bool {
	oneInfo, oneErr := os.Stat(one)
	otherInfo, otherErr := os.Stat(other)
	return oneErr == nil && otherErr == nil && os.SameFile(oneInfo, otherInfo)
}
