package programs

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/code"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/shell"
)

var (
	builders = lexicon.List("builders")
	// packaging lists the commands of a project's tools that handle other people's packages.
	packaging = lexicon.List("packaging")
	gitReads  = lexicon.List("git-reads")
	// gitLists lists the commands of git that only read if they have no operands.
	gitLists = lexicon.List("git-lists")
	// fileMakers lists programs whose functions report only the harm that they do to files.
	fileMakers = lexicon.List("file-makers")
)

// completeFindings makes the findings from index before on a true account of a command. It adds the effects of ordinary
// work, which no default rule matches, and leaves "unknown" only where it knows nothing better. word is the program as
// the command names it.
func completeFindings(sh *shell.Shell, before int, word, name string, args []string, in string) {
	reportOrdinaryChange(sh, before, name, args, in)
	ops := operands(args, globals...)
	acts := slices.ContainsFunc(sh.Findings[before:], func(f shell.Finding) bool {
		return f.Does != effect.Read && f.What != effect.UnknownNoun
	})
	hub := match.In(name, "gh", "glab")
	interpreter := code.Language(name) != ""
	switch {
	case !sh.Remote && runsProject(sh, word, name, ops):
		report(sh, effect.Run, effect.Code, effect.InProject, partOfIt, name)
	case acts && (hub || reachOf()[name] != noReach):
		// The findings are the whole account of a tool that the guard knows.
	case acts:
		// Another program may do more than was found.
		return
	case hub && !match.In(first(ops), hubLocal...),
		reachOf()[name] >= trialReach && asksService(ops) && !targetsLocal(sh, args, ops):
		sh.ReportAbout(effect.Effect{Does: effect.Read, What: effect.Service, Where: effect.Remote}, "")
	case name == "git" && gitOnlyReads(args, ops):
		// There is nothing to add.
	case name == "git" && !sh.Remote, match.In(name, fileMakers...) && sh.At(last(ops)).Where == effect.InProject:
		report(sh, effect.Write, effect.Files, effect.InProject, partOfIt, "")
	default:
		if interpreter || match.In(name, slices.Concat(commandLines, changers, fileMakers)...) {
			sh.ReportAbout(effect.UnknownProgram(), name)
		}
		return
	}

	// The command is explained now, so it no longer counts as unknown.
	rest := slices.DeleteFunc(sh.Findings[before:], func(f shell.Finding) bool {
		return f.What == effect.UnknownNoun && f.Subject == name
	})
	sh.Findings = sh.Findings[:before+len(rest)]
}

func gitOnlyReads(args, ops []string) bool {
	verb := first(commandAfter(args, 0, "-C", "-c"))
	return match.In(verb, gitReads...) || (len(ops) == 1 && match.In(ops[0], gitLists...))
}

// runsProject reports whether a command runs the project's own code: one of its files, its tests or its scripts.
func runsProject(sh *shell.Shell, word, name string, ops []string) bool {
	switch {
	case strings.Contains(word, "/") && isProjectFile(sh, word), match.In(name, testers...):
		return true
	case reachOf()[name] == projectReach:
		return !match.In(first(ops), packaging...)
	case match.In(name, builders...):
		namesRemotePackage := strings.Contains(strings.Join(ops, " "), "@") // go run example.com/tool@latest
		return match.In(first(ops), "test", "run", "bench", "generate", "nextest") && !namesRemotePackage
	}
	return code.Language(name) != "" && code.Language(path.Ext(first(ops))) != "" && isProjectFile(sh, first(ops))
}

// isProjectFile reports whether a file is in the project, and not among its installed packages.
func isProjectFile(sh *shell.Shell, file string) bool {
	rel, inside := strings.CutPrefix(sh.Abs(file, sh.Dir), sh.Project()+"/")
	return inside && sh.Project() != "" && !match.Contains(rel, "node_modules/", "venv/", "vendor/", " ")
}

var fetchingVerbs = lexicon.List("fetching-verbs")

// asksService reports whether a command of a service's tool only fetches something from the service.
func asksService(ops []string) bool {
	op := act.Parse(subcommands(ops)...)
	return op.Verb == "read" &&
		match.In(op.Word, fetchingVerbs...)
}
