package programs

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/agents"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/shell"
)

// reportHookBypass reports a command that starts an agent CLI with other settings than the user's, which have the
// hook. Examples are HOME=/tmp/x claude and claude --bare.
func reportHookBypass(sh *shell.Shell, word, name string, args []string) {
	cli := cmp.Or(agents.Lookup(name), agentAt(word))
	if cli == nil && match.In(name, "node", "bun") {
		for _, file := range operands(args) { // the script may not come first, as in node -r x cli.js
			cli = cmp.Or(cli, agentAt(file))
		}
	}
	if cli == nil || sh.Remote {
		return
	}

	home := cmp.Or(sh.Get("HOME"), sh.Home())
	hasOtherDir := sh.Abs(cli.DirIn(home, sh.Get), sh.Dir) != sh.Abs(path.Join(sh.Home(), cli.Dir), sh.Dir)
	isSet := func(variable string) bool { return sh.Get(variable) != "" }
	hasOtherFile := slices.ContainsFunc(cli.OtherVariables, isSet)
	isGiven := func(off agents.Option) bool { return turnsHookOff(sh, off, args) }
	if hasOtherDir || hasOtherFile || slices.ContainsFunc(cli.OffOptions, isGiven) {
		report(sh, effect.Write, effect.Guard, effect.InHome, allOfIt, name)
	}

	if len(cli.OffOptions) > 0 && hasUnknownOption(args, "--model", "-m", "--prompt", "--session-id", "--add-dir") {
		sh.ReportUnfollowed("an unknown argument could disable an agent CLI's hook (put -- before the prompt)")
	}
}

// agentAt returns the CLI whose installation contains a file, or nil. It recognizes npm packages and the directories of
// native installers, such as ~/.local/share/claude/versions.
func agentAt(file string) *agents.CLI {
	dirs := strings.Split(path.Dir(file), "/")
	for i, dir := range dirs {
		isPackage := slices.Contains(dirs[max(i-2, 0):i], "node_modules") // a scope may come between them
		if cli := agents.Lookup(dir); cli != nil && (isPackage || wordAt(dirs, i+1) == "versions") {
			return cli
		}
	}
	return nil
}

// hasUnknownOption reports whether an argument before "--" begins with unknown text, so that it may be any option.
// It skips the values of the options in valued.
func hasUnknownOption(args []string, valued ...string) bool {
	for i, arg := range args {
		if arg == "--" {
			return false
		}
		if i > 0 && match.In(args[i-1], valued...) {
			continue
		}
		if m, ok := mark.First(arg); ok && strings.HasPrefix(strings.TrimLeft(arg, "-"), m.String()) {
			return true
		}
	}
	return false
}

// turnsHookOff reports whether a command has an option with a value that turns the hook off.
func turnsHookOff(sh *shell.Shell, off agents.Option, args []string) bool {
	values := valuesOfOption(args, off.Names)
	switch {
	case len(values) == 0:
		return false
	case off.Unless != "":
		// A CLI may use all occurrences or only the last one.
		return !slices.Contains(strings.Split(last(values), ","), off.Unless)
	case len(off.If) == 0:
		return true
	}

	return slices.ContainsFunc(values, func(value string) bool {
		return match.Contains(strings.ToLower(settingsIn(sh, off, value)), off.If...)
	})
}

// settingsIn returns the text of the settings in the value of an option. It reports settings that it cannot read.
func settingsIn(sh *shell.Shell, off agents.Option, value string) string {
	const unseen = "it starts an agent CLI with settings that can't be inspected"
	if !off.MayBeFile {
		// The value of another key, such as the name of a model, does not matter unless it is a table.
		key, rest, _ := strings.Cut(value, "=")
		if mark.Has(key) {
			sh.ReportUnfollowed(unseen)
		}
		if strings.HasPrefix(strings.TrimSpace(rest), "{") {
			return value
		}
		return key
	}

	text, isKnown := value, true
	if !strings.HasPrefix(strings.TrimSpace(value), "{") {
		content, err := sh.Content(value)
		text = content
		isKnown = err == nil
	}
	if !isKnown || mark.Has(text) {
		sh.ReportUnfollowed(unseen)
	}
	return text
}

// valuesOfOption returns the value of each occurrence of an option: as in -c x, -cx, -c=x and --config=x.
func valuesOfOption(args, names []string) (values []string) {
	for i, arg := range args {
		for _, name := range names {
			rest, ok := strings.CutPrefix(arg, name)
			isShort := len(name) == 2
			switch {
			case ok && rest == "":
				values = append(values, wordAt(args, i+1))
			case ok && (rest[0] == '=' || isShort):
				values = append(values, strings.TrimPrefix(rest, "="))
			case isShort && isOptionOf(arg, lowercase) && strings.HasSuffix(arg, name[1:]): // -de none
				values = append(values, wordAt(args, i+1))
			}
		}
	}
	return values
}
