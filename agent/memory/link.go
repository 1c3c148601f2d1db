package memory

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
)

// dirMemory has the links and directories of projects, and the ids of the notes that the user has seen.
const dirMemory = "memory"

// projectName returns a name for the project that a directory is in. A git worktree belongs to the project of its
// repository. The name is a keyed digest of the path and the mark, so no file in a project can claim another's name.
func (s *Store) projectName(dir string) string {
	repository := repositoryOf(dir)
	first := s.nameOfPath(repository)

	// A project stays unmarked until its path has memories or a link.
	if homefile.IsMissing(s.dirPath(first)) && homefile.IsMissing(s.linkPath(first)) {
		return first
	}

	marks, at := s.noteMark(repository)
	return s.nameOfMark(repository, marks, at)
}

func (s *Store) nameOfPath(path string) string { return s.home.KeyedDigest("project", path)[:32] }

func (s *Store) dirPath(project string) string {
	return s.home.Path(dirMemory, homefile.KeyOf(project)+".dir")
}

// saveProjectDir marks a project, and stores its directory on this machine for [Store.projectDir].
func (s *Store) saveProjectDir(dir string) error {
	repository := repositoryOf(dir)
	if !homefile.IsMissing(dir) {
		s.noteMark(repository)
	}
	return homefile.WriteOnce(s.dirPath(s.projectAt(dir)), []byte(strings.TrimSuffix(repository, "/.git")))
}

// projectDir returns the directory of the project with a [Store.projectName], or "" if this machine has not kept it or
// another project has taken its place.
func (s *Store) projectDir(name string) string {
	text, _ := os.ReadFile(s.dirPath(name))
	dir := string(text)

	// The name shows whether the file is intact. A bare repository has no .git.
	if name != s.latestNameAt(dir+"/.git") && name != s.latestNameAt(dir) {
		return ""
	}
	return dir
}

// repositoryOf returns the path of the .git of a directory's project. It need not exist.
func repositoryOf(dir string) string {
	git := filepath.Join(cmp.Or(settings.RealProject(dir), dir), ".git")

	// In a worktree, .git points to REPOSITORY/worktrees/NAME. Any directory could claim that, so it must point back.
	target := readGitPath(git)
	worktrees := filepath.Dir(target)
	if filepath.Base(worktrees) == "worktrees" && readGitPath(filepath.Join(target, "gitdir")) == git {
		return filepath.Dir(worktrees)
	}
	return git
}

// readGitPath returns the path in one of git's files, after following links, or "".
func readGitPath(file string) string {
	const bytesMax = 4096
	if info, err := os.Lstat(file); err != nil || !info.Mode().IsRegular() || info.Size() > bytesMax {
		return ""
	}

	text, _ := os.ReadFile(file) //nolint:gosec // it is only compared
	path := strings.TrimSpace(strings.TrimPrefix(string(text), "gitdir:"))
	if !filepath.IsAbs(path) {
		path = filepath.Join(filepath.Dir(file), path)
	}

	path, _ = filepath.EvalSymlinks(path) // "" after an error
	return path
}

// projectLink has the scopes of memories to which the user has tied a project. It is kept in the home, so that no file
// in a clone can set it.
type projectLink struct {
	Project string `json:"project,omitempty"` // project:NAME
	Team    string `json:"team,omitempty"`    // team:NAME
}

func (s *Store) linkPath(project string) string {
	return s.home.Path(dirMemory, homefile.KeyOf(project)+".link.json")
}

// linkOf returns the link of the project with a [Store.projectName]. It is empty if there is none.
func (s *Store) linkOf(project string) (link projectLink, err error) {
	if _, err := homefile.ReadJSON(s.linkPath(project), &link); err != nil {
		return link, fmt.Errorf("%w: run `bizra memory link --none`, then link the project again", err)
	}
	return link, nil
}

// setLink replaces the link of the project with a [Store.projectName].
func (s *Store) setLink(project string, link projectLink) error {
	return homefile.WriteJSON(s.linkPath(project), link, true)
}

// projectAt is [Store.projectName], but prefers a project that [Store.saveProjectDir] has seen in this very directory.
// That project may have moved away.
func (s *Store) projectAt(dir string) string {
	present := ""
	if !homefile.IsMissing(dir) {
		present = s.projectName(dir) // it notes a project that has replaced an earlier one
	}

	for _, repository := range repositoriesAt(dir) {
		if name := s.latestNameAt(repository); s.projectDir(name) != "" {
			return name
		}
	}
	return cmp.Or(present, s.latestNameAt(repositoryOf(dir)))
}

// repositoriesAt returns the possible values of [repositoryOf] for a project in this very directory, which may be gone.
func repositoriesAt(dir string) []string {
	parent, _ := filepath.EvalSymlinks(filepath.Dir(dir)) // "" if it is gone too
	kept := filepath.Join(cmp.Or(parent, filepath.Dir(dir)), filepath.Base(dir))
	return []string{filepath.Join(kept, ".git"), kept} // a bare repository has no .git
}

// projectToLink returns the project that a link from this project to a directory means.
func (s *Store) projectToLink(dir string) string {
	project := s.projectAt(dir)
	if project == s.projectName(s.dir) {
		return s.projectBefore(s.dir)
	}

	// If this project comes from there, it means itself, even if another one has taken its place.
	own := claimMark(repositoryOf(s.dir))
	for _, repository := range repositoriesAt(dir) {
		marks := s.readMarks(repository)
		if at := slices.Index(marks, own); at >= 0 && own != "" {
			return s.nameOfMark(repository, marks, at)
		}
	}
	return project
}

// projectBefore returns the project that was at the path of this one before it, or else this one.
func (s *Store) projectBefore(dir string) string {
	repository := repositoryOf(dir)
	marks, at := s.noteMark(repository)

	// Those in between may have had neither memories nor a link.
	for at--; at > 0; at-- {
		name := s.nameOfMark(repository, marks, at)
		if !homefile.IsMissing(s.dirPath(name)) || !homefile.IsMissing(s.linkPath(name)) {
			return name
		}
	}
	return s.nameOfPath(repository)
}
