package programs

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/guard/shell"
)

// transparent lists the programs for which the guard knows in which directory they run a command. Any other program may
// run it elsewhere, as find -execdir, ssh and git submodule foreach do.
var transparent = lexicon.List("transparent")

// trackPlace sets [shell.Shell.Unplaced] for a command. Call restore after the command.
func trackPlace(sh *shell.Shell, name string, args []string) (restore func()) {
	unplaced := sh.Unplaced
	opaque := sh.Opaque

	inherited := unplaced || opaque
	sh.Unplaced = inherited || sh.Remote || sh.Unsettled || mayLeaveProject(sh, name, args)
	sh.Opaque = !match.In(name, transparent...)

	return func() {
		sh.Unplaced = unplaced
		sh.Opaque = opaque
	}
}

// mayLeaveProject reports whether an argument or a variable may point a command at a place outside the project.
func mayLeaveProject(sh *shell.Shell, name string, args []string) bool {
	leaves := func(word string) bool { return leavesProject(sh, word) }
	variables := sh.Values(func(variable string) bool { return variable != "PATH" })
	if slices.ContainsFunc(variables, leaves) {
		return true
	}

	// A program's own variables, such as npm_config_prefix, may choose its directory.
	settings := sh.Values(func(variable string) bool {
		return strings.HasPrefix(strings.ToLower(variable), name+"_") && !shell.IsSecretName(variable)
	})
	if mark.Has(strings.Join(settings, "")) || has(args, "--config-env") {
		return true
	}

	if name == "git" { // only the options before the verb choose the repository
		args = args[:len(args)-len(commandAfter(args, 0, "-C", "-c", "--git-dir", "--work-tree"))]
	}

	for i, arg := range args {
		if i > 0 && match.In(args[i-1], "-m", "--message", "--body", "--title", "--notes", "-H", "--header") {
			continue
		}
		if mark.Has(arg) || leaves(arg) {
			return true
		}
	}
	return false
}

// leavesProject reports whether a word has a path that leads out of the project, as file:../other and -C/srv do.
func leavesProject(sh *shell.Shell, word string) bool {
	if match.HasPrefix(word, "github:", "gitlab:", "bitbucket:", "git+", "git@") { // a package in another repository
		return true
	}
	if strings.Contains(word, "://") && !strings.Contains(word, "file://") {
		return false
	}

	for part := range strings.FieldsFuncSeq(mark.Known(word), oneOf("=:,@")) {
		if len(part) > 2 && part[0] == '-' {
			part = part[2:]
		}

		paths := []string{sh.Dir + "/" + part}
		complete := true
		if match.HasPrefix(part, "/", "~") {
			paths = nil
		}
		if strings.ContainsAny(part, "*?[") {
			paths, complete = sh.Disk.Glob(sh.Real(part))
		}
		paths = append(paths, sh.Real(part))

		if !complete || slices.ContainsFunc(paths, func(file string) bool { return !inProject(sh, file) }) {
			return true
		}
	}
	return false
}

// inProject reports whether a path certainly leads to the project's own working tree.
func inProject(sh *shell.Shell, file string) bool {
	target, resolved := sh.Disk.Resolve(file + "/.")
	if target == "/dev/null" {
		return true
	}

	sh.Visit(target, false) // it may be in a nested repository
	return resolved && paths.Under(target, sh.Project())
}
