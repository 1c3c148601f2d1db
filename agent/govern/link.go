package govern

import (
	"cmp"
	"fmt"
	"path/filepath"

	"github.com/bizra/bizra/agent/homefile"
)

// ProjectLink has the scopes of memories to which the user has tied a project. It is kept in the home, so that no file
// in a clone can set it.
type ProjectLink struct {
	Project string `json:"project,omitempty"` // project:NAME
	Team    string `json:"team,omitempty"`    // team:NAME
}

func (g *Governor) linkPath(project string) string {
	return g.Path(dirMemory, homefile.KeyOf(project)+".link.json")
}

// ProjectLink returns the link of the project with a [Governor.ProjectName]. It is empty if there is none.
func (g *Governor) ProjectLink(project string) (link ProjectLink, err error) {
	if _, err := homefile.ReadJSON(g.linkPath(project), &link); err != nil {
		return link, fmt.Errorf("%w: run `bizra memory link --none`, and link the project again", err)
	}
	return link, nil
}

// SetProjectLink replaces the link of the project with a [Governor.ProjectName].
func (g *Governor) SetProjectLink(project string, link ProjectLink) error {
	return homefile.WriteJSON(g.linkPath(project), link, true)
}

// ProjectAt is [Governor.ProjectName], but prefers a project that [Governor.KeepProject] has seen in this very folder.
// That project may have moved away.
func (g *Governor) ProjectAt(folder string) string {
	parent, _ := filepath.EvalSymlinks(filepath.Dir(folder)) // "" if it is gone too
	kept := filepath.Join(cmp.Or(parent, filepath.Dir(folder)), filepath.Base(folder))

	// A bare repository has no .git.
	for _, repository := range []string{filepath.Join(kept, ".git"), kept} {
		if name := g.nameOfRepository(repository); g.ProjectFolder(name) != "" {
			return name
		}
	}
	return g.ProjectName(folder)
}
