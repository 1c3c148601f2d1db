package programs

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/place"
	"github.com/bizra/bizra/guard/shell"
)

// packagesMax is the number of packages of a workspace whose scripts are read for one command.
const packagesMax = 16

// packageScript follows a script of package.json in each package that the command selects. ok is false if none has the
// script.
func packageScript(s *shell.Shell, command []string, name string, args []string, in string) (out string, ok bool) {
	for _, dir := range packages(s, command) {
		t := s.Sub()
		t.Dir = dir
		text, _ := t.Content("package.json")
		if script, found := packageScripts(text)[name]; found {
			ok = true
			report(s, effect.Run, effect.Code, effect.InProject, false, name)
			key := append([]string{name}, slices.Compact(slices.Sorted(slices.Values(args)))...) // "test": "npm test --workspaces" repeats its option
			out += t.Follow("package.json", key, func(t *shell.Shell) string {
				return t.Script(script+" "+shell.Quote(args...), in)
			})
		}
	}
	return out, ok
}

// packages returns the folders in which a package manager may run a script. It finds the packages of a workspace by the
// usual names of their folders. If it finds none, or if an option may belong to the script, the working directory
// counts too.
func packages(s *shell.Shell, command []string) []string {
	if end := slices.Index(command, "--"); end >= 0 {
		command = command[:end]
	}

	dir := s.Abs(option(command, "-C", "--dir", "--cwd", "--prefix"), s.Dir)
	selected := option(command, "--filter", "-F", "--workspace", "-w")
	if len(command) > 2 && command[1] == "workspace" {
		selected = command[2]
	}

	var dirs []string
	if selected != "" || has(command, "-r|--recursive|--workspaces|-ws") || match.In(command[0], "turbo", "nx") {
		pattern := cmp.Or(strings.Trim(path.Base(selected), ".{}^"), "*")
		for _, parent := range []string{dir + "/packages", dir + "/apps"} {
			for _, name := range slices.Sorted(slices.Values(s.Disk.Names(parent))) {
				if len(dirs) < packagesMax && place.Glob(pattern, name) {
					dirs = append(dirs, parent+"/"+name)
				}
			}
		}
	}

	if len(dirs) == 0 && dir != s.Dir {
		dirs = append(dirs, dir)
	}
	if len(dirs) == 0 || !strings.HasPrefix(command[1], "-") && command[1] != "workspace" || selected == "." || has(command, "--include-workspace-root") {
		dirs = append(dirs, s.Dir)
	}
	return dirs
}
