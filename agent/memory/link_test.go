package memory

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/test/kit/check"
)

func TestProjectName(t *testing.T) {
	h, root := newStore(t), t.TempDir()
	for path, text := range map[string]string{
		"job/app/.git/worktrees/fix/gitdir": root + "/fix/.git\n",
		"fix/.git":                          "gitdir: " + root + "/job/app/.git/worktrees/fix\n",
		"job/app/sub/x":                     "",
		"fix/sub/x":                         "",
		"private/app/.git/HEAD":             "",
		"a-b/x":                             "",
		"a_b/x":                             "",
		"a.b/x":                             "",
		"项目/x":                              "",
		"工程/x":                              "",
		"claims/.git":                       "gitdir: ../job/app/.git/worktrees/fix",
		"whole/.git":                        "gitdir: ../job/app/.git",
		"forged/.git":                       "gitdir: worktrees/w",
		"forged/worktrees/w/gitdir":         "../../.git",
		"forged/worktrees/w/commondir":      root + "/job/app/.git",
		"linked/x":                          "",
	} {
		path = filepath.Join(root, path)
		if os.MkdirAll(filepath.Dir(path), homefile.DirMode) != nil || os.WriteFile(path, []byte(text), homefile.FileMode) != nil {
			t.Fatal("cannot write", path)
		}
	}

	if os.Symlink(root+"/job/app/.git", root+"/linked/.git") != nil || os.Symlink(root+"/job/app", root+"/short") != nil {
		t.Fatal("cannot make the links")
	}

	seen := map[string]string{newStore(t).projectName(root + "/job/app"): "another home"}
	for _, same := range []string{
		"job/app job/app/sub fix fix/sub short", "private/app", "a-b", "a_b", "a.b", "项目", "工程", "claims", "whole",
		"forged", "linked",
	} {
		dirs := strings.Fields(same)
		name := h.projectName(filepath.Join(root, dirs[0]))
		if seen[name] != "" {
			t.Errorf("%s has the name of %s", same, seen[name])
		}

		seen[name] = same
		for _, dir := range dirs {
			if h.projectName(filepath.Join(root, dir)) != name {
				t.Errorf("%s does not have the name of %s", dir, dirs[0])
			}
		}
	}
}

func TestProjectDir_IgnoresDamagedFile(t *testing.T) {
	s, dir := newStore(t), check.Must(filepath.EvalSymlinks(t.TempDir()))
	name := s.projectName(dir)
	check.NoError(t, s.saveProjectDir(dir))
	check.Equal(t, s.projectDir(name), dir)

	check.NoError(t, os.WriteFile(s.home.Path(dirMemory, homefile.KeyOf(name)+".dir"), []byte(dir+"x"), 0o600))
	check.Equal(t, s.projectDir(name), "")
}

func TestProjectName_DiffersForNewProjectAtOldPath(t *testing.T) {
	for name, inside := range map[string]string{"a repository": ".git", "a directory": "notes"} {
		t.Run(name, func(t *testing.T) {
			s, dir := newStore(t), filepath.Join(check.Must(filepath.EvalSymlinks(t.TempDir())), "work")
			check.NoError(t, os.MkdirAll(filepath.Join(dir, inside), homefile.DirMode))
			old := s.projectName(dir)
			check.NoError(t, s.saveProjectDir(dir))
			check.NoError(t, os.MkdirAll(filepath.Join(dir, ".git"), homefile.DirMode)) // as by `git init`
			check.Equal(t, s.projectName(dir), old)

			check.NoError(t, os.RemoveAll(dir), os.MkdirAll(filepath.Join(dir, inside), homefile.DirMode))
			if s.projectName(dir) == old {
				t.Error("the new project has the name of the old one")
			}
			check.Equal(t, s.projectBefore(dir), old)
		})
	}
}

// 0.1.0 stored only the directory of a project.
func TestProjectName_KeepsUnmarkedProject(t *testing.T) {
	s, dir := newStore(t), check.Must(filepath.EvalSymlinks(t.TempDir()))
	check.NoError(t, os.Mkdir(filepath.Join(dir, ".git"), homefile.DirMode))
	name := s.nameOfPath(repositoryOf(dir))
	check.NoError(t, homefile.WriteOnce(s.dirPath(name), []byte(dir)))

	check.Equal(t, s.projectName(dir), name)
	check.Equal(t, s.projectDir(name), dir)
}

func TestProjectToLink_PrefersMovedProjectToItsSuccessor(t *testing.T) {
	home, root := newHome(t), check.Must(filepath.EvalSymlinks(t.TempDir()))
	old, moved := filepath.Join(root, "app"), filepath.Join(root, "moved")
	create := func() string {
		s := OfPerson(home, old)
		check.NoError(t, os.MkdirAll(filepath.Join(old, ".git"), homefile.DirMode), s.saveProjectDir(old))
		return s.projectName(old)
	}

	name := create()
	check.NoError(t, os.Rename(old, moved))
	check.Equal(t, OfPerson(home, old).projectName(old), name) // a server still runs there

	if successor := create(); successor == name {
		t.Error("the successor has the name of the moved project")
	}
	check.Equal(t, OfPerson(home, moved).projectToLink(old), name)
}
