package govern

import "github.com/bizra/bizra/service/patterns"

// Excerpts returns the texts of held calls that a person can report.
func (g *Governor) Excerpts() patterns.Folder { return patterns.Folder{Home: g.Settings} }
