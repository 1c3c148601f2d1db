package programs

import (
	"cmp"
	"path"
	"slices"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/agents"
	"github.com/bizra/bizra/guard/shell"
)

// startsWithoutHook reports a command that starts an agent CLI with other settings than the user's, which have the
// hook. An example is HOME=/tmp/x claude.
func startsWithoutHook(s *shell.Shell, name string) {
	cli := agents.Lookup(name)
	if cli == nil || s.Remote {
		return
	}

	home := cmp.Or(s.Get("HOME"), s.Home())
	hasOtherFolder := s.Abs(cli.FolderIn(home, s.Get), s.Dir) != s.Abs(path.Join(s.Home(), cli.Folder), s.Dir)
	hasOtherFile := slices.ContainsFunc(cli.OtherVariables, func(variable string) bool { return s.Get(variable) != "" })
	if hasOtherFolder || hasOtherFile {
		report(s, effect.Write, effect.Guard, effect.InHome, true, name)
	}
}
