package memory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/sdk/go/client"
)

var (
	errNoProjectDir = errors.New("failed to determine the project directory: change to a directory that exists")
	errNotPerson    = errors.New("only the user can do this, by running `bizra memory`")
)

// ProjectScopes returns the region's names of the scopes that this project reads. New memories go to the first. The
// last is the directory's own, so a link hides nothing that was stored there.
func (s *Store) ProjectScopes() ([]string, error) {
	if s.dir == "" {
		return nil, errNoProjectDir
	}

	own := s.projectName(s.dir)
	link, err := s.linkOf(own)
	if err != nil {
		return nil, err
	}

	scopes := slices.Compact([]string{link.Team, link.Project, memory.ProjectPrefix + own})
	return slices.DeleteFunc(scopes, func(scope string) bool { return scope == "" }), nil
}

func (s *Store) inProject(scope string) bool {
	scopes, _ := s.ProjectScopes() // none after an error
	return slices.Contains(scopes, scope)
}

// resolveScope returns the region's names for the name of a scope. Only the [Person] can name another project.
func (s *Store) resolveScope(name string) ([]string, error) {
	if name == "" || name == ScopeProject {
		return s.ProjectScopes()
	}
	if dir, ok := s.dirOfScope(name); ok && s.person {
		return []string{memory.ProjectPrefix + s.projectAt(dir)}, nil
	}

	namesProject := s.person && strings.HasPrefix(name, memory.ProjectPrefix)
	mayName := name == ScopePerson || memory.IsTeam(name) || namesProject
	if !mayName || secret.Contains(name) {
		return nil, fmt.Errorf("invalid scope %.40q: must be %s, %s or %sNAME",
			secret.Mask(name), ScopeProject, ScopePerson, memory.TeamPrefix)
	}
	return []string{name}, memory.CheckScope(name)
}

func (s *Store) resolveScopes(names []string) (all []string, err error) {
	for _, name := range names {
		scopes, err := s.resolveScope(name)
		if err != nil {
			return nil, err
		}
		all = append(all, scopes...)
	}
	return all, nil
}

// dirOfScope returns the absolute path in a scope such as project:~/shop.
func (s *Store) dirOfScope(scope string) (dir string, ok bool) {
	path, isProject := strings.CutPrefix(scope, memory.ProjectPrefix)
	if !isProject {
		return "", false
	}

	path = userhome.ExpandTilde(path)
	if filepath.IsAbs(path) {
		return filepath.Clean(path), true
	}
	return filepath.Join(s.dir, path), strings.Contains(path, "/") || path == "." || path == ".."
}

// Link ties this project to team:NAME, or to another project by its name or directory. An empty target removes both
// ties. It moves no memory; see [Store.ListLeftBehind].
func (s *Store) Link(ctx context.Context, target string) error {
	switch {
	case !s.person:
		return errNotPerson
	case s.dir == "":
		return errNoProjectDir
	}

	s.noteMark(repositoryOf(s.dir))
	own := s.projectName(s.dir)
	if target == "" {
		return s.setLink(own, projectLink{})
	}

	link, err := s.linkOf(own)
	if err != nil {
		return err
	}
	added, err := s.linkTo(target)
	if err != nil {
		return err
	}

	_, err = callRegion(ctx, s, func(ctx context.Context, region *client.Client, me client.Sender) (struct{}, error) {
		return struct{}{}, s.checkMember(ctx, region, me.AgentID, added.Team)
	})
	if err != nil {
		return err
	}

	link.Project = cmp.Or(added.Project, link.Project)
	link.Team = cmp.Or(added.Team, link.Team)
	return s.setLink(own, link)
}

// linkTo returns the link to a target. A directory passes on its own link.
func (s *Store) linkTo(target string) (link projectLink, err error) {
	if memory.IsTeam(target) {
		_, err := s.resolveScope(target)
		return projectLink{Team: target}, err
	}

	scope := memory.ProjectPrefix + strings.TrimPrefix(target, memory.ProjectPrefix)
	dir, isDir := s.dirOfScope(scope)
	if !isDir {
		_, err := s.resolveScope(scope)
		return projectLink{Project: scope}, err
	}

	project := s.projectToLink(dir)
	if link, err = s.linkOf(project); err != nil {
		return link, err
	}

	neverSeen := link == projectLink{} && s.projectDir(project) == ""
	if neverSeen && homefile.IsMissing(dir) {
		return link, fmt.Errorf("no current or former project found in %s: "+
			"run `bizra memory search --all` to see your projects", dir)
	}

	link.Project = cmp.Or(link.Project, memory.ProjectPrefix+project)
	return link, nil
}
