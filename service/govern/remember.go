package govern

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/memory"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/approval"
	"github.com/bizra/bizra/service/condition"
	"github.com/bizra/bizra/service/homefile"
	"github.com/bizra/bizra/service/settings"
)

// MemoryRequest is [approval.Manager.MemoryRequest] for a note that no rule denies. waits is true if a rule asks, and
// nobody has approved the note yet.
func (g *Governor) MemoryRequest(agent, folder string, note *client.Note) (_ *approval.Request, waits bool, _ error) {
	ruled := g.judgeMemory(agent, folder, note)
	if ruled.Verdict == effect.Deny {
		return nil, false, errors.New(ruled.reason())
	}

	request, err := g.Approvals().MemoryRequest(agent, folder, note)
	if err != nil {
		return nil, false, err
	}
	return request, ruled.Verdict == effect.Ask && !request.Approved(), nil
}

// ProjectName returns a name for the project that a folder is in. A git worktree belongs to the project of its
// repository. The name is a keyed digest of the path, so no file in a project can claim the name of another one.
func (g *Governor) ProjectName(folder string) string {
	return g.Keyed("project", repositoryOf(folder))[:32]
}

// KeepProject stores the folder of a project on this machine, for [Governor.ProjectFolder].
func (g *Governor) KeepProject(folder string) error {
	path := g.Path(dirMemory, homefile.KeyOf(g.ProjectName(folder))+".folder")
	return homefile.WriteOnce(path, []byte(strings.TrimSuffix(repositoryOf(folder), "/.git")))
}

// ProjectFolder returns the folder of the project with a [Governor.ProjectName], or "" if this machine has not kept it.
func (g *Governor) ProjectFolder(name string) string {
	folder, _ := os.ReadFile(g.Path(dirMemory, homefile.KeyOf(name)+".folder"))
	return string(folder)
}

// repositoryOf returns the path of the .git of a folder's project. It need not exist.
func repositoryOf(folder string) string {
	git := filepath.Join(cmp.Or(settings.RealProject(folder), folder), ".git")

	// In a worktree, .git points to REPOSITORY/worktrees/NAME. Any folder could claim that, so it must point back.
	target := pointsTo(git)
	worktrees := filepath.Dir(target)
	if filepath.Base(worktrees) == "worktrees" && pointsTo(filepath.Join(target, "gitdir")) == git {
		return filepath.Dir(worktrees)
	}
	return git
}

// pointsTo returns the path in one of git's files, after following links, or "".
func pointsTo(file string) string {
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

// judgeMemory decides about storing a note. To the rules, that is the tool memory with the arguments scope and text.
func (g *Governor) judgeMemory(agent, folder string, note *client.Note) RuleDecision {
	call := &Call{Agent: agent, Folder: folder, Tool: effect.MemoryTool}
	call.Input, _ = pci.FromGo(map[string]any{"scope": note.Scope, "text": note.Text}) // no region takes invalid text

	about := g.subjectOf(call)
	about.Earlier = func() ([]condition.EarlierCall, error) {
		return nil, errors.New("a memory belongs to no conversation")
	}

	judge, _ := g.liveJudge() // the region has the last word
	return judge.decide(about, memory.Effects(note.Scope))
}
