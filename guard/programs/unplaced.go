package programs

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/place"
	"github.com/bizra/bizra/guard/shell"
)

// transparent lists the programs for which the guard knows in which folder they run a command. Any other program may
// run it elsewhere, as find -execdir, ssh and git submodule foreach do.
var transparent = strings.Fields(`sh bash zsh dash eval source . env command exec time timeout nice nohup
	npx bunx npm pnpm yarn make just bundle poetry uv`)

// trackPlace sets [shell.Shell.Unplaced] for a command. Call restore after the command.
func trackPlace(s *shell.Shell, name string, args []string) (restore func()) {
	unplaced := s.Unplaced
	opaque := s.Opaque

	s.Unplaced = unplaced || opaque || s.Remote || s.Unsettled || mayLeaveProject(s, name, args)
	s.Opaque = !match.In(name, transparent...)

	return func() {
		s.Unplaced = unplaced
		s.Opaque = opaque
	}
}

// mayLeaveProject reports whether an argument or a variable may point a command at a place outside the project.
func mayLeaveProject(s *shell.Shell, name string, args []string) bool {
	leaves := func(word string) bool { return leavesProject(s, word) }
	variables := s.Values(func(variable string) bool { return variable != "PATH" })
	if slices.ContainsFunc(variables, leaves) {
		return true
	}

	// A program's own variables, such as npm_config_prefix, may choose its folder.
	settings := s.Values(func(variable string) bool {
		return strings.HasPrefix(strings.ToLower(variable), name+"_") && !shell.SecretName(variable)
	})
	if mark.Has(strings.Join(settings, "")) || has(args, "--config-env") {
		return true
	}

	if name == "git" { // only the options before the verb choose the repository
		args = args[:len(args)-len(behind(args, 0, "-C", "-c", "--git-dir", "--work-tree"))]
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
func leavesProject(s *shell.Shell, word string) bool {
	if match.HasPrefix(word, "github:", "gitlab:", "bitbucket:", "git+", "git@") { // a package in another repository
		return true
	}
	if strings.Contains(word, "://") && !strings.Contains(word, "file://") {
		return false
	}

	isSeparator := func(r rune) bool { return strings.ContainsRune("=:,@", r) }
	for part := range strings.FieldsFuncSeq(mark.Known(word), isSeparator) {
		if len(part) > 2 && part[0] == '-' {
			part = part[2:]
		}

		paths := []string{s.Dir + "/" + part}
		complete := true
		if match.HasPrefix(part, "/", "~") {
			paths = nil
		}
		if strings.ContainsAny(part, "*?[") {
			paths, complete = s.Disk.Glob(s.Real(part))
		}
		paths = append(paths, s.Real(part))

		if !complete || slices.ContainsFunc(paths, func(p string) bool { return !inProject(s, p) }) {
			return true
		}
	}
	return false
}

// inProject reports whether a path certainly leads to the project's own working tree.
func inProject(s *shell.Shell, file string) bool {
	target, resolved := s.Disk.Resolve(file + "/.")
	if target == "/dev/null" {
		return true
	}

	s.Visit(target, false) // it may be in a nested repository
	return resolved && place.Under(target, s.Project())
}
