package programs

import (
	"path"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/shell"
)

// allowed lists the bizra commands that agents may run, with their sub-commands. nil means all. A new command is denied
// until it is listed here. memory, --with-attachments and --match are left out: they read with the person's rights, so
// they reach the memories of every project.
var allowed = map[string][]string{
	// These only read.
	"": nil, "help": nil, "version": nil, "completion": nil, "status": nil, "log": nil,
	"check": nil, "doctor": nil,
	"replay": nil, "bundle": nil, "verify": nil,
	"hook":         {"", "test", "flush", "status"},
	"constitution": {"", "show", "test", "lint"},
	"federation":   {"", "show"},
	"market":       {"", "epochs", "holders", "licenses", "show"},
	"agent":        {"", "list", "show"},
	"ledger":       {"", "audit", "watch"},
	"region":       {""},
	"models":       {"", "explain", "list"},
	"pattern":      {"", "list", "show"},
	"session":      {"", "list", "show", "open", "step"},
	// These only name the command to use instead, like hook status, constitution test and constitution lint.
	"approvals": nil, "peers": nil, "events": nil, "audit": nil,
	// These, and the last two of session, work with keys and homes of their own. Developers of agents need them.
	"dev": nil, "node": nil, "submit": nil, "keygen": nil,
}

// handleBizra handles bizra itself.
func handleBizra(sh *shell.Shell, args []string, _ string) string {
	words := bizraCommand(args[1:])
	if !match.In(words[0], "verify", "check", "log", "status", "hook", "constitution") {
		reportOwnFiles(sh, args[1:])
	}

	if match.In(words[0], "bundle", "keygen") {
		examineProtectedOutput(sh, args)
	}

	subs, listed := allowed[words[0]]
	// An option that names a key is enough to sign, because an SSH agent may have the key.
	signs := anyHasPrefix(args, "--operator-key", "--approver-key")
	canExport := match.In(words[0], "bundle", "log")
	exportsTexts := canExport && anyHasPrefix(args, "--with-attachments", "--match")
	installs := words[0] == "up" && (len(args) == 2 || installsOnlyHook(args[1:]))
	listsChildren := words == [3]string{"federation", "child", "list"}
	isUnknown := mark.Has(words[0]) || (listed && mark.Has(words[1]))

	switch {
	case signs, exportsTexts, words[0] == "node" && takesAccess(sh, args):
		report(sh, effect.Write, effect.Guard, effect.InHome, allOfIt, sh.Subject())
	case words[0] == "memory":
		report(sh, effect.Write, effect.Guard, effect.InHome, allOfIt, sh.Subject())
		sh.Advise("`bizra memory` is reserved for the user, " +
			"because it signs as the user and can access every project. Use the remember, " +
			"recall and forget tools instead. If they are not available, ask the user to run `bizra up --memory`.")
	case usesLogin(sh, words[0], args):
		report(sh, effect.Write, effect.Guard, effect.InHome, allOfIt, sh.Subject())
		sh.Advise("This command would use the user's login, " +
			"which can read the whole region and sign on their behalf. To target only this machine, " +
			"start the command with `bizra --context none`.")
	case canExport && hasUnknownOption(args, "--session", "--agent", "--call", "--since", "--until", "--grep", "--out"):
		sh.ReportUnfollowed("an unknown argument could export attachments (use --flag=VALUE, or put -- before an ID)")
	case listed && (subs == nil || match.In(words[1], subs...)), listsChildren:
		sh.ReportAbout(effect.UnknownProgram(), args[0])
	case installs, isUnknown:
		// Installing repairs the guard, but perhaps with a program that the agent chose.
		report(sh, effect.Write, effect.Guard, effect.InHome, partOfIt, sh.Subject())
	default:
		report(sh, effect.Write, effect.Guard, effect.InHome, allOfIt, sh.Subject())
	}

	return unknown
}

// installsOnlyHook reports whether the arguments of `bizra up` limit it to installing the hook. bizra rejects these
// flags in combination with any that change the mode, the team or the keys.
func installsOnlyHook(args []string) bool {
	hookOnly := false
	for i := 0; i < len(args); i++ {
		switch arg := args[i]; {
		case match.In(arg, "--hook-only", "--managed"), strings.HasPrefix(arg, "--project="):
			hookOnly = true
		case match.In(arg, "--project", "--cli"):
			hookOnly = hookOnly || arg == "--project"
			i++
		case !match.In(arg, "up", "--yes", "--json") && !strings.HasPrefix(arg, "--cli="):
			return false
		}
	}
	return hookOnly
}

// handleHookProgram handles the programs of the hook. An agent that runs them can put invented events into the log.
func handleHookProgram(sh *shell.Shell, _ []string, _ string) string {
	report(sh, effect.Write, effect.Guard, effect.InHome, allOfIt, sh.Subject())
	return unknown
}

// isRenamedBizra reports whether an unknown program is asked to do what bizra does to change the guard. If other
// programs have such a command too, the file must be a build of bizra.
func isRenamedBizra(sh *shell.Shell, program string, args []string) bool {
	words := bizraCommand(args)
	isCommonCommand := match.In(words[0], "down", "up", "join", "approve", "service", "hook", "guard",
		"login", "invite", "access", "ui")
	if isCommonCommand && strings.Contains(program, "/") {
		builtFrom := sh.Disk.GoPackage(sh.Abs(program, sh.Dir))
		if path.Base(builtFrom) == "bizra" {
			return true
		}
	}

	changesHook := words[0] == "hook" && match.In(words[1], "mode", "export", "sign")
	return changesHook || (words[0] == "constitution" && words[1] == "apply")
}

// bizraCommand returns the command and sub-commands among the arguments. Like bizra, it skips empty words, and takes
// the word after an unknown option as the option's value.
func bizraCommand(args []string) (words [3]string) {
	n := 0
	for i := 0; i < len(args) && n < len(words); i++ {
		switch arg := args[i]; {
		case arg == "--":
			return words
		case arg == "" || arg == "-":
		case !strings.HasPrefix(arg, "-") || mark.Has(arg): // an unknown option may or may not take a value
			words[n] = arg
			n++
		case arg != "--json" && !strings.Contains(arg, "=") && (len(arg) == 2 || arg[1] == '-'):
			i++
		}
	}

	return words
}

// goRunBizraArgs handles go run ./cmd/bizra status: it returns the arguments of bizra.
func goRunBizraArgs(args []string) ([]string, bool) {
	rest := commandAfter(args, 0, "-C", "-exec", "-tags", "-mod", "-modfile", "-ldflags", "-gcflags", "-p", "-o")
	if len(rest) == 0 {
		return nil, false
	}

	name := withoutVersion(path.Base(rest[0]))
	return append([]string{name}, rest[1:]...), match.In(name, "bizra", "bizra-hook", "bizra-guard")
}

// knownFileUsers lists programs that only read their files, and programs whose own function finds out what they write.
var knownFileUsers = lexicon.List("known-file-users")

// examineOwnFileAccess reports any program that may change a file of bizra: its settings, its keys, its log, or a lock
// that blocks all hooks.
func examineOwnFileAccess(sh *shell.Shell, name string, args []string) {
	switch {
	// Their scripts can write to files, with w FILE or print > "FILE".
	case match.In(name, "sed", "gsed", "awk", "gawk"):
		for _, arg := range args {
			words := strings.FieldsFunc(arg, oneOf(" \t\n\">;{}()"))
			if len(words) > 1 || strings.Contains(arg, "=") {
				reportOwnFiles(sh, words)
			} else if strings.HasPrefix(arg, "w/") {
				reportOwnFiles(sh, []string{arg[1:]})
			}
		}
	case name == "cp" && has(args, "-l|-s|--link|--symbolic-link"): // a later call could write through the link
		reportOwnFiles(sh, args)
	case match.In(name, "cp", "install", "cat"): // a later call could run the copy under another name
		for _, arg := range args {
			if rest, own := sh.Own(sh.Abs(arg, sh.Dir)); own && strings.HasPrefix(rest, "bin") {
				reportOwnFiles(sh, []string{arg})
			}
		}
	}

	// A second operand of json.tool is its output file.
	printsJSON := (name == "json.tool" || match.In("json.tool", args...)) && len(operands(args, "-m")) < 2
	if match.In(name, knownFileUsers...) || isHarmless(name) || printsJSON {
		return
	}
	reportOwnFiles(sh, args)
}

// reportOwnFiles reports a change of the guard if an argument names one of bizra's files on this machine.
func reportOwnFiles(sh *shell.Shell, args []string) {
	if sh.Remote || sh.Mounts != nil {
		return
	}
	for _, arg := range args {
		for part := range strings.FieldsFuncSeq(arg, oneOf("=:,@")) {
			if i := strings.IndexAny(part, "/~"); i > 0 && part[0] == '-' { // -o/home/ada/.bizra/hook.json
				part = part[i:]
			}
			if part[0] != '-' && isBizraPath(sh, part) {
				report(sh, effect.Write, effect.Guard, effect.InHome, allOfIt, arg)
				return
			}
		}
	}
}

// isBizraPath reports whether a path is in a directory of bizra. A longer text that only begins with such a path does
// not count. Neither does the federation document of `bizra dev`, which developers pass to their own programs.
func isBizraPath(sh *shell.Shell, name string) bool {
	abs := sh.Abs(name, sh.Dir)
	rest, own := sh.Own(abs)
	return own && !strings.ContainsAny(rest, " \n") && !sh.IsDevDocument(abs)
}
