package memory

import (
	"bytes"
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/bizra/bizra/agent/homefile"
)

// A path may hold unrelated projects one after another. So a project with memories gets a random mark, which no clone
// can supply, and the home notes the marks that it has seen at each path.

const (
	markFile      = "bizra"      // in the repository's .git
	markAttribute = "user.bizra" // of a directory that has no repository of its own
	markBytesMax  = 64
)

// claimMark returns the mark of the project with a [repositoryOf], and gives it one if it has none. It returns "" if
// the file system does not allow that.
func claimMark(repository string) string {
	file := filepath.Join(repository, markFile)
	if info, err := os.Lstat(file); err == nil && info.Mode().IsRegular() && info.Size() <= markBytesMax {
		mark, _ := os.ReadFile(file) //nolint:gosec // it is only compared
		return string(mark)
	}

	dir := filepath.Dir(repository)
	buffer := make([]byte, markBytesMax)
	size, _ := unix.Getxattr(dir, markAttribute, buffer)
	mark := string(buffer[:max(size, 0)])
	if mark == "" || isClone(repository) {
		mark = rand.Text()
	}

	// After `git init`, the mark moves into the repository, and ends with that.
	if info, err := os.Stat(repository); err == nil && info.IsDir() && homefile.WriteOnce(file, []byte(mark)) == nil {
		_ = unix.Removexattr(dir, markAttribute)
		return claimWritten(file)
	}
	if size <= 0 && unix.Setxattr(dir, markAttribute, []byte(mark), unix.XATTR_CREATE) != nil {
		size, _ = unix.Getxattr(dir, markAttribute, buffer) // another process may have been faster
		return string(buffer[:max(size, 0)])
	}
	return mark
}

// isClone reports whether a repository has come from elsewhere, and is not the directory's earlier content.
func isClone(repository string) bool {
	reflog, _ := homefile.ReadBounded(filepath.Join(repository, "logs", "HEAD"))
	first, _, _ := bytes.Cut(reflog, []byte("\n"))
	return bytes.Contains(first, []byte("\tclone: "))
}

// claimWritten returns the mark in a file that this or another process has just written.
func claimWritten(file string) string {
	mark, _ := homefile.ReadBounded(file)
	return string(mark)
}

func (s *Store) marksPath(repository string) string {
	return s.home.Path(dirMemory, homefile.KeyOf(s.nameOfPath(repository))+".marks.json")
}

// readMarks returns the marks of the projects that a path has held, oldest first.
func (s *Store) readMarks(repository string) (marks []string) {
	_, _ = homefile.ReadJSON(s.marksPath(repository), &marks) // without them, the path names the project
	return marks
}

// noteMark marks the project at a path, and returns its position among the path's marks.
func (s *Store) noteMark(repository string) (marks []string, at int) {
	marks = s.readMarks(repository)
	if homefile.IsMissing(filepath.Dir(repository)) { // it was moved while a server runs in it
		return marks, len(marks) - 1
	}

	mark := claimMark(repository)
	if at = slices.Index(marks, mark); at >= 0 {
		return marks, at
	}

	// A project that could not be marked before gets its mark now.
	marks = append(slices.DeleteFunc(marks, func(old string) bool { return old == "" && len(marks) == 1 }), mark)
	_ = homefile.WriteJSON(s.marksPath(repository), marks, true) // the next call tries again
	return marks, len(marks) - 1
}

// nameOfMark returns the name of one of the projects at a path. The first has the name of the path.
func (s *Store) nameOfMark(repository string, marks []string, at int) string {
	if at <= 0 {
		return s.nameOfPath(repository)
	}
	return s.nameOfPath(repository + "\x00" + marks[at])
}

// latestNameAt returns the name of the last project that was seen at a path, which may be gone.
func (s *Store) latestNameAt(repository string) string {
	marks := s.readMarks(repository)
	return s.nameOfMark(repository, marks, len(marks)-1)
}
