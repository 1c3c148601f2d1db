package memory

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
)

// dirMemory has the links and directories of projects, and the ids of the notes that the user has seen.
const dirMemory = "memory"

// projectName returns a name for the project that a directory is in. A git worktree belongs to the project of its
// repository. The name is a keyed digest of the path, so no file in a project can claim the name of another one.
func (s *Store) projectName(dir string) string {
	return s.nameOfRepository(repositoryOf(dir))
}

func (s *Store) nameOfRepository(path string) string { return s.home.KeyedDigest("project", path)[:32] }

// saveProjectDir stores the directory of a project on this machine, for [Store.projectDir].
func (s *Store) saveProjectDir(dir string) error {
	path := s.home.Path(dirMemory, homefile.KeyOf(s.projectName(dir))+".dir")
	return homefile.WriteOnce(path, []byte(strings.TrimSuffix(repositoryOf(dir), "/.git")))
}

// projectDir returns the directory of the project with a [Store.projectName], or "" if this machine has not kept it.
func (s *Store) projectDir(name string) string {
	text, _ := os.ReadFile(s.home.Path(dirMemory, homefile.KeyOf(name)+".dir"))
	dir := string(text)

	// The name shows whether the file is intact. A bare repository has no .git.
	if name != s.nameOfRepository(dir+"/.git") && name != s.nameOfRepository(dir) {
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
	parent, _ := filepath.EvalSymlinks(filepath.Dir(dir)) // "" if it is gone too
	kept := filepath.Join(cmp.Or(parent, filepath.Dir(dir)), filepath.Base(dir))

	// A bare repository has no .git.
	for _, repository := range []string{filepath.Join(kept, ".git"), kept} {
		if name := s.nameOfRepository(repository); s.projectDir(name) != "" {
			return name
		}
	}
	return s.projectName(dir)
}
