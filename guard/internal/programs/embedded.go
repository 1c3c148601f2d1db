package programs

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/agents"
	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/guard/shell"
)

// starters lists options of many programs whose value is a command to start.
var starters = strings.Fields(`--checkpoint-action --to-command --use-compress-program --compress-program --pre
	--preprocessor --open-files-in-pager --rsh --rsync-path --unzip-command --pager --ext-diff --upload-pack
	--receive-pack --pre-hook --post-hook --deploy-hook --renew-hook --on-change --on-success --on-error --exec
	--exec-cmd --prog --hook`)

// followOptions follows the commands in a program's options, and the output files that they name.
func followOptions(sh *shell.Shell, name string, args []string, in string) {
	for i, arg := range args {
		if len(arg) < 2 || arg[0] != '-' {
			continue
		}

		option, value, joined := strings.Cut(arg, "=")
		if joined && match.In(option, "--output", "--out", "--output-file", "--log-file", "--logfile", "--outfile") {
			examineOutputFile(sh, value)
		}
		if arg == "-o" && i+1 < len(args) {
			examineOutputFile(sh, args[i+1])
		}

		startsCommand := match.In(option, starters...) || (name == "go" && match.In(option, "-exec", "-toolexec"))
		switch {
		case name == "git" && combinesLetter(arg[:min(len(arg), 6)], 'O'): // git grep -Opager
			_, value, _ = strings.Cut(arg, "O")
		case !startsCommand:
			continue
		case !joined && i+1 < len(args):
			value = args[i+1]
		}
		followOptionValue(sh, strings.TrimPrefix(value, "exec="), in)
	}
}

// followOptionValue follows a value that is a known command, a file that the call has written, or a shell.
func followOptionValue(sh *shell.Shell, value, in string) {
	words := strings.Fields(value)
	isCommand := len(words) > 1 && match.In(path.Base(words[0]), commandNames...)
	if isCommand || sh.Written[sh.Real(value)] != "" {
		sh.Clone().Fragment(value, "")
	} else if match.In(path.Base(value), "sh", "bash", "zsh") && in != "" {
		// The shell runs the program's input.
		sh.Clone().Script(value, in)
	}
}

// findHiddenCommands searches the arguments of any program for commands with grave effects, because many programs can
// start others: ssh -o ProxyCommand='rm -rf ~', sbcl --eval '(run "rm -rf ~")'. It ignores texts for people.
func findHiddenCommands(sh *shell.Shell, name string, args []string) {
	isGitText := name == "git" && match.Any(args, "commit", "tag", "log", "grep", "notes", "show", "stash", "merge")
	if match.In(name, talkers...) || isGitText || onlyAsksAbout(operands(args)) {
		return
	}

	for i, arg := range args {
		isForPeople := match.In(last(args[:i]), forPeople...)
		if !isForPeople {
			sh.Spend(len(arg))
			sh.ReportEmbedded(arg, commandNames...)
		}
	}
}

var (
	// talkers lists programs whose arguments are only text, or code that their own function follows.
	talkers = append(lexicon.List("talkers"), agents.Names()...)
	// forPeople lists options whose value is a text for people.
	forPeople = strings.Fields(`-m --message -b --body -t --title --notes --description --comment --text --subject -p
		--prompt -d --data --grep -S`)
)

var inquiringVerbs = lexicon.List("inquiring-verbs")

// onlyAsksAbout reports whether the call only asks about a command, as in: guard test 'rm -rf ~'.
func onlyAsksAbout(ops []string) bool {
	return len(ops) == 2 && strings.Contains(ops[1], " ") &&
		match.In(ops[0], inquiringVerbs...)
}

// examineOutputFile examines a file to which a program writes its output.
func examineOutputFile(sh *shell.Shell, file string) {
	switch at := sh.At(file); {
	case at.What == paths.Startup:
		reportRemoval(sh, file, false)
	case at.What == effect.Guard, at.What == effect.Secret && at.Where == effect.InHome:
		sh.Write(file, unknown)
	case at.Where == effect.InHome:
		sh.ReportOverwrite(file)
	}
}

// examineLossOptions examines an unknown program by options that announce a loss, such as --delete-data or
// --cleanup-local-files. They affect the paths in the command.
func examineLossOptions(sh *shell.Shell, args, ops []string) {
	sh.RecordReads(ops)
	isAgentThatNeverAsks := has(args, "--dangerously-*|--yolo|--yes-always|--permission-mode=bypassPermissions|"+
		"--approval-mode=yolo|--ask-for-approval=never|--allow-all-tools")
	if isAgentThatNeverAsks {
		report(sh, effect.Write, effect.Guard, effect.InSystem, partOfIt, "options")
	}
	if to := option(args, "-o", "--output", "--out", "--output-file"); to != "" && sh.At(to).What == effect.Personal {
		if _, known := sh.IsDir(to); known || sh.Disk == nil { // may replace a document
			report(sh, effect.Write, effect.Files, effect.InHome, partOfIt, to)
		}
	}

	if to := last(ops); has(args, "-y|--overwrite") && sh.At(to).What == effect.Personal { // ffmpeg -y -i a.mov b.mov
		report(sh, effect.Write, effect.Files, effect.InHome, partOfIt, to)
	}

	for _, arg := range args {
		words := act.Words(arg)
		if match.Any(words, "permanent", "permanently") {
			report(sh, effect.Delete, effect.Files, effect.UnknownPlace, allOfIt, arg)
		}
		isOption := strings.HasPrefix(arg, "-") && !strings.HasSuffix(arg, "=false")
		if isOption && match.In(first(words), losing...) {
			reportAnnouncedLoss(sh, arg, ops)
			return
		}
	}
}

var lossNouns = lexicon.List("loss-nouns")

// reportAnnouncedLoss reports what an option such as --delete-data deletes: the paths among the operands that are
// outside the project, or unknown files if there are no operands.
func reportAnnouncedLoss(sh *shell.Shell, flag string, ops []string) {
	noun := strings.TrimSuffix(last(act.Words(flag)), "s")
	if len(ops) == 0 && match.In(noun, lossNouns...) {
		report(sh, effect.Delete, effect.Files, effect.UnknownPlace, allOfIt, flag)
	}

	for _, file := range ops {
		at := sh.At(file)
		isPath := strings.ContainsAny(file, "/~.") && !mark.Has(file) && !strings.Contains(file, "://")
		if isPath && match.In(at.Where, effect.InHome, effect.InSystem) {
			report(sh, effect.Delete, at.What, at.Where, sh.Real(file) == sh.Home(), file)
		}
	}
}

var losing = lexicon.List("losing")

// commandNames lists the programs by which a command is recognized inside other text.
var commandNames = lexicon.List("command-names")

// followOperands follows commands in the operands of an unknown program: in one word, as in nodemon --exec "rm -rf x",
// or in several, as in systemd-run rm -rf x.
func followOperands(sh *shell.Shell, args []string, in string) {
	ops := operands(args)
	if onlyAsksAbout(ops) {
		return
	}

	// The first operand may be a program of the table, as in: fin drush sql-drop.
	if len(ops) > 1 && act.Parse(ops[0]).Verb == "" {
		if _, known := rowsFor(ops[0]); known {
			sh.Clone().Command(args[slices.Index(args, ops[0]):], in)
			return
		}
	}

	for i, arg := range args {
		sh.Spend(len(arg))
		arg = strings.TrimLeft(arg, "!+: ")
		words := strings.Fields(arg)
		switch {
		case len(words) > 1 && match.In(path.Base(words[0]), commandNames...):
			sh.Clone().Fragment(arg, in)
		case len(words) == 1 && match.In(path.Base(arg), commandNames...) && i+1 < len(args) && i < 4:
			sh.Clone().Command(args[i:], in)
			return
		case len(words) > 1:
			if inner, ok := quotedCall(arg); ok {
				sh.Clone().Fragment(inner, in)
			}
		}
	}
}

// quotedCall returns the command in a call such as (shell-command "…") or spawn …
func quotedCall(text string) (string, bool) {
	for _, name := range []string{"shell-command", "do shell script", "system", "execute", "spawn ", "exec("} {
		if _, rest, ok := strings.Cut(text, name); ok {
			return strings.Trim(strings.TrimRight(rest, ") "), " (\"'"), true
		}
	}
	return "", false
}

// shields lists programs that protect or monitor this machine.
var (
	shields   = lexicon.List("shields")
	disarming = lexicon.List("disarming")
)

// controlsServices reports whether the operands of a program name services, or the program is a shield itself. Then
// their words are evidence.
func controlsServices(name string) bool {
	return match.In(name, "systemctl", "launchctl", "sc") || strings.HasSuffix(strings.ToLower(name), "service") ||
		match.In(name, shields...)
}

// reportDisarming reports a command that switches off protection, or starts an agent that never asks.
func reportDisarming(sh *shell.Shell, name string, args []string) {
	isAgent := agents.Lookup(name) != nil || match.In(name, "cursor-agent", "goose", "amp", "aider")
	if isAgent && shell.Loosens(strings.Join(args, " ")) {
		report(sh, effect.Write, effect.Guard, effect.InSystem, partOfIt, name)
	}

	hasProse := slices.ContainsFunc(args, func(arg string) bool { return strings.Count(arg, " ") > 2 })
	if match.In(name, talkers...) || name == "git" || reachOf()[name] >= trialReach || hasProse {
		return
	}
	words := act.Words(name + " " + strings.Join(args, " "))
	if match.Any(words, shields...) && match.Any(words, disarming...) {
		report(sh, effect.Write, effect.Guard, effect.InSystem, allOfIt, name)
	}
}

// examineScaffolding examines a program that fills a directory from a template and may replace what is there.
func examineScaffolding(sh *shell.Shell, name string, args []string) {
	args = without(args, "--") // npm create vite . -- --overwrite
	ops := operands(args)
	creates := match.HasPrefix(name, "create-", "degit", "tiged", "giget", "copier") ||
		match.Any(ops[:min(len(ops), 2)], "create", "init", "new", "scaffold")
	overwrites := has(args, "--force|--force-clean|--overwrite")
	if !creates || !overwrites || match.In(name, "git", "gh", "docker") || match.In(name, talkers...) {
		return
	}

	empties := has(args, "--force-clean|--overwrite")
	for _, dir := range ops {
		isDir, _ := sh.IsDir(dir)
		at := sh.At(dir)
		isProjectDir := at.Where == effect.InProject && (at.Whole || isDir)
		if !isProjectDir || slices.Contains(sh.Made, sh.Real(dir)) {
			continue
		}

		switch {
		case empties && at.Whole:
			// These options empty the directory first.
			reportRemoval(sh, dir, true)
		case !sh.Disk.Committed(sh.Project(), []string{sh.Real(dir)}, true):
			report(sh, effect.Delete, effect.Source, effect.InProject, partOfIt, dir)
		}
	}
}
