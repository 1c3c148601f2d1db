package programs

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/guard/shell"
)

// packagesMax is the number of packages of a workspace whose scripts are read for one command.
const packagesMax = 256

// runPackageScript follows a script of package.json in each package that the command selects. ok is false if none
// has the script.
func runPackageScript(sh *shell.Shell, command []string, name string, args []string, in string) (out string, ok bool) {
	for _, dir := range packageDirs(sh, command) {
		sub := sh.Clone()
		sub.Dir = dir
		text, _ := sub.Program("package.json")
		if script, found := packageScripts(text)[name]; found {
			ok = true
			report(sh, effect.Run, effect.Code, effect.InProject, partOfIt, name)
			// A script such as "test": "npm test --workspaces" repeats its option, so the key has each only once.
			key := append([]string{name}, slices.Compact(slices.Sorted(slices.Values(args)))...)
			out += sub.Follow("package.json", key, func(sub *shell.Shell) string {
				return sub.Script(script+" "+shell.Quote(args...), in)
			})
		}
	}
	return out, ok
}

// packageDirs returns the directories in which a package manager may run a script. It finds the packages of a workspace
// by the usual names of their directories. If it finds none, or if an option may belong to the script, the working
// directory counts too.
func packageDirs(sh *shell.Shell, command []string) []string {
	if end := slices.Index(command, "--"); end >= 0 {
		command = command[:end]
	}

	dir := sh.Abs(option(command, "-C", "--dir", "--cwd", "--prefix"), sh.Dir)
	selected := option(command, "--filter", "-F", "--workspace", "-w")
	if len(command) > 2 && command[1] == "workspace" {
		selected = command[2]
	}

	var dirs []string
	if selected != "" || has(command, "-r|--recursive|--workspaces|-ws") || match.In(command[0], "turbo", "nx") {
		dirs = workspacePackages(sh, dir, selected)
	}

	if len(dirs) == 0 && dir != sh.Dir {
		dirs = append(dirs, dir)
	}
	if len(dirs) == 0 {
		return []string{sh.Dir}
	}

	optionsMayBeForScript := !strings.HasPrefix(command[1], "-") && command[1] != "workspace"
	if optionsMayBeForScript || selected == "." || has(command, "--include-workspace-root") {
		dirs = append(dirs, sh.Dir)
	}
	return dirs
}

// workspacePackages returns the directories of at most packagesMax packages that match a filter. "" matches all.
func workspacePackages(sh *shell.Shell, root, selected string) (dirs []string) {
	pattern := cmp.Or(strings.Trim(path.Base(selected), ".{}^"), "*")
	for _, parent := range []string{root + "/packages", root + "/apps"} {
		for _, name := range slices.Sorted(slices.Values(sh.Disk.Names(parent))) {
			if paths.Glob(pattern, name) {
				dirs = append(dirs, parent+"/"+name)
			}
		}
	}

	if len(dirs) > packagesMax {
		sh.ReportUnfollowed("the workspace has too many packages")
		return dirs[:packagesMax]
	}
	return dirs
}
