package programs

import (
	"cmp"
	"path"
	"slices"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/agents"
	"github.com/bizra/bizra/guard/shell"
)

// startsWithoutHook reports a command that starts an agent CLI with other settings than the user's, which have the
// hook. An example is HOME=/tmp/x claude.
func startsWithoutHook(sh *shell.Shell, name string) {
	cli := agents.Lookup(name)
	if cli == nil || sh.Remote {
		return
	}

	home := cmp.Or(sh.Get("HOME"), sh.Home())
	hasOtherFolder := sh.Abs(cli.DirIn(home, sh.Get), sh.Dir) != sh.Abs(path.Join(sh.Home(), cli.Dir), sh.Dir)
	isSet := func(variable string) bool { return sh.Get(variable) != "" }
	hasOtherFile := slices.ContainsFunc(cli.OtherVariables, isSet)
	if hasOtherFolder || hasOtherFile {
		report(sh, effect.Write, effect.Guard, effect.InHome, allOfIt, name)
	}
}
