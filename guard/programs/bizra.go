package programs

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/shell"
)

// allowed lists the bizra commands that agents may run, with their sub-commands. nil means all. A new command is denied
// until it is listed here. memory, text and bundle --texts are left out: they read with the person's rights, so they
// reach the memories of every project.
var allowed = map[string][]string{
	// These only read.
	"": nil, "help": nil, "version": nil, "completion": nil, "status": nil, "peers": nil, "log": nil, "approvals": nil,
	"check": nil, "doctor": nil,
	"replay": nil, "events": nil, "bundle": nil, "verify": nil, "audit": nil, "config": {"", "check", "example"},
	"hook":         {"", "status", "test", "flush"},
	"constitution": {"", "default", "explain", "lint", "test"},
	"federation":   {"", "show", "status"},
	"market":       {"", "epochs", "holders", "licenses", "show"},
	"agent":        {"", "list", "show"},
	"child":        {"", "list"},
	"models":       {"", "why"},
	"pattern":      {"", "list", "show"},
	"session":      {"", "history", "list", "show", "open", "step"},
	// These, and the last two of session, work with keys and homes of their own. Developers of agents need them.
	"dev": nil, "node": nil, "submit": nil, "keygen": nil,
}

// guarding handles bizra itself.
func guarding(s *shell.Shell, args []string, _ string) string {
	words := bizraCommand(args[1:])
	if !match.In(words[0], "verify", "check", "log", "status", "hook", "constitution") {
		touches(s, args[1:])
	}

	subs, listed := allowed[words[0]]
	signs := slices.ContainsFunc(args, func(a string) bool { return match.HasPrefix(a, "--operator-key", "--approver-key") }) // an SSH agent may have the key
	switch {
	case signs, words[0] == "bundle" && slices.ContainsFunc(args, func(a string) bool { return strings.HasPrefix(a, "--texts") }):
		report(s, effect.Write, effect.Guard, effect.InHome, true, s.Subject())
	case words[0] == "memory":
		report(s, effect.Write, effect.Guard, effect.InHome, true, s.Subject())
		s.Advise("`bizra memory` is for people, because it signs as the person and reaches every project. Use the tools remember, recall and forget. " +
			"If you have none, ask the person to run `bizra up --memory`.")
	case listed && (subs == nil || match.In(words[1], subs...)):
		s.ReportAbout(effect.UnknownProgram(), args[0])
	case words[0] == "up" && len(args) == 2, words[0] == "hook" && words[1] == "install", mark.Has(words[0]), listed && mark.Has(words[1]):
		report(s, effect.Write, effect.Guard, effect.InHome, false, s.Subject()) // repairs the guard, but perhaps with a program that the agent chose
	default:
		report(s, effect.Write, effect.Guard, effect.InHome, true, s.Subject())
	}

	return unknown
}

// inventing handles the programs of the hook. An agent that runs them can put invented events into the log.
func inventing(s *shell.Shell, _ []string, _ string) string {
	report(s, effect.Write, effect.Guard, effect.InHome, true, s.Subject())
	return unknown
}

// isRenamedBizra reports whether an unknown program is asked to do what bizra does to change the guard. If other
// programs have such a command too, the file must be a build of bizra.
func isRenamedBizra(s *shell.Shell, program string, args []string) bool {
	words := bizraCommand(args)
	if match.In(words[0], "down", "up", "join", "approve", "service", "hook", "guard") && strings.Contains(program, "/") &&
		path.Base(s.Disk.GoPackage(s.Abs(program, s.Dir))) == "bizra" {
		return true
	}
	return words[0] == "hook" && match.In(words[1], "mode", "export", "sign") || words == [2]string{"constitution", "use"}
}

// bizraCommand returns the command and sub-command among the arguments. Like bizra, it skips empty words, and takes
// the word after an unknown option as the option's value.
func bizraCommand(args []string) (words [2]string) {
	n := 0
	for i := 0; i < len(args) && n < len(words); i++ {
		switch a := args[i]; {
		case a == "--":
			return words
		case a == "" || a == "-":
		case !strings.HasPrefix(a, "-") || mark.Has(a): // an unknown option may or may not take a value
			words[n] = a
			n++
		case a != "--json" && !strings.Contains(a, "=") && (len(a) == 2 || a[1] == '-'):
			i++
		}
	}

	return words
}

// builtHere handles go run ./cmd/bizra status: it returns the arguments of bizra.
func builtHere(args []string) ([]string, bool) {
	rest := behind(args, 0, "-C", "-exec", "-tags", "-mod", "-modfile", "-ldflags", "-gcflags", "-p", "-o")
	if len(rest) == 0 {
		return nil, false
	}
	name, _, _ := strings.Cut(path.Base(rest[0]), "@")
	return append([]string{name}, rest[1:]...), match.In(name, "bizra", "bizra-hook", "bizra-guard")
}

// plain lists programs that only read their files, and programs whose own function finds out what they write.
var plain = strings.Fields(`cat bat batcat less more head tail nl tac od hexdump strings wc stat file ls dir exa eza tree du df md5sum sha256sum shasum cksum cmp diff colordiff comm
	Get-ChildItem Get-Content test [ grep egrep fgrep rg ggrep zgrep find gfind jq yq sed gsed awk gawk cut column echo print printf cd pushd popd chdir realpath readlink dirname
	basename which command type env printenv export set unset local declare read mapfile readarray alias trap xargs gxargs watch parallel hyperfine concurrently ssh cp install git bizra`)

// onOwnFiles reports any program that may change a file of bizra: its settings, its keys, its log, or a lock that
// blocks all hooks.
func onOwnFiles(s *shell.Shell, name string, args []string) {
	switch {
	case match.In(name, "sed", "gsed", "awk", "gawk"): // their scripts can write to files: w FILE, print > "FILE"
		for _, a := range args {
			if words := strings.FieldsFunc(a, func(r rune) bool { return strings.ContainsRune(" \t\n\">;{}()", r) }); len(words) > 1 || strings.Contains(a, "=") {
				touches(s, words)
			} else if strings.HasPrefix(a, "w/") {
				touches(s, []string{a[1:]})
			}
		}
	case name == "cp" && has(args, "-l|-s|--link|--symbolic-link"): // a later call could write through the link
		touches(s, args)
	case match.In(name, "cp", "install", "cat"): // a later call could run the copy under another name
		for _, a := range args {
			if rest, own := s.Own(s.Abs(a, s.Dir)); own && strings.HasPrefix(rest, "bin") {
				touches(s, []string{a})
			}
		}
	}

	if match.In(name, plain...) || harmless(name) || (name == "json.tool" || match.In("json.tool", args...)) && len(operands(args, "-m")) < 2 {
		return
	}
	touches(s, args)
}

func touches(s *shell.Shell, args []string) {
	if s.Remote || s.Mounts != nil {
		return
	}
	for _, a := range args {
		for part := range strings.FieldsFuncSeq(a, func(r rune) bool { return r == '=' || r == ':' || r == ',' || r == '@' }) {
			if i := strings.IndexAny(part, "/~"); i > 0 && part[0] == '-' { // -o/home/ada/.bizra/hook.json
				part = part[i:]
			}
			if part[0] != '-' && ofBizra(s, part) {
				report(s, effect.Write, effect.Guard, effect.InHome, true, a)
				return
			}
		}
	}
}

// ofBizra reports whether a path is in a folder of bizra. A longer text that only begins with such a path does not
// count.
func ofBizra(s *shell.Shell, name string) bool {
	rest, own := s.Own(s.Abs(name, s.Dir))
	return own && !strings.ContainsAny(rest, " \n")
}
